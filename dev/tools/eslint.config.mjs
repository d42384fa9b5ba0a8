// The rules of `.ci/scripts` for JavaScript, which runs in Node.js or in a browser.

import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
];
