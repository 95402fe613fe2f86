// Paths are relative to the repository root, from which `run` calls eslint.

import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["examples/game/nomad-store.js"] },
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      "eqeqeq": "error",
      "no-shadow": "error",
      "prefer-const": "error",
      // Ids and values are the users' text, and must not be parsed as markup.
      "no-restricted-properties": ["error", ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property }))],
    },
  },
  { files: ["tests/browser/**"], languageOptions: { globals: globals.node } },
];
