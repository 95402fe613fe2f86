import js from "@eslint/js";
import globals from "globals";
import typescript from "typescript-eslint";

export default [
  { ignores: ["dist", "src/wire.ts"] },
  js.configs.recommended,
  ...typescript.configs.recommendedTypeChecked.map((config) => ({ ...config, files: ["src/**"] })),
  { files: ["src/**"], languageOptions: { parserOptions: { project: true, tsconfigRootDir: import.meta.dirname } } },
  { languageOptions: { globals: globals.node }, rules: { "eqeqeq": "error", "prefer-const": "error" } },
];
