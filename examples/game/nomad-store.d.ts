// The types of the generated bundle beside this file.

export * from "../../clients/typescript/src/browser.js";
