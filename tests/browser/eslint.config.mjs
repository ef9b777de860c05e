// Lints the console's scripts and its browser tests. scripts/checks/console runs it from the repository's root.
import js from '@eslint/js';
import globals from 'globals';

export default [
  // These files predate the linter.
  { ignores: ['src/console/assets/console.js', 'tests/browser/{check,plans,tenants}.mjs'] },
  js.configs.recommended,
  { files: ['src/console/assets/*.js'], languageOptions: { sourceType: 'script', globals: globals.browser } },
  // Tests also hold functions that run in the page.
  { files: ['tests/browser/*.mjs'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
