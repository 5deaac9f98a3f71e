// The rules for JavaScript. This file is CommonJS, because only `require` looks in NODE_PATH.
const js = require("@eslint/js");
const globals = require("globals");

const page = "src/node/web/**";

module.exports = [
  js.configs.recommended,
  { files: ["**/*.js"], languageOptions: { sourceType: "commonjs" } },
  { ignores: [page], languageOptions: { globals: globals.node } },
  { files: [page], languageOptions: { sourceType: "script", globals: globals.browser } },
];
