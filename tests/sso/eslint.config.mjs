// Lints the single sign-on test. scripts/checks/sso runs it.
import js from '@eslint/js';
import globals from 'globals';

export default [js.configs.recommended, { languageOptions: { globals: globals.node } }];
