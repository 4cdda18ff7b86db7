import { dirname } from 'node:path';
import { fileURLToPath } from 'node:url';

import js from '@eslint/js';
import jsxA11y from 'eslint-plugin-jsx-a11y';
import reactHooks from 'eslint-plugin-react-hooks';
import tseslint from 'typescript-eslint';

const tauri = {
  group: ['@tauri-apps/*'],
  message: 'Only src/platform talks to Tauri: go through the Platform interface.',
};

export default tseslint.config(
  { ignores: ['dist', 'dist-testing', 'src/api/generated'] },
  js.configs.recommended,
  ...tseslint.configs.strictTypeChecked,
  {
    languageOptions: {
      parserOptions: { projectService: true, tsconfigRootDir: dirname(fileURLToPath(import.meta.url)) },
    },
    linterOptions: { reportUnusedDisableDirectives: 'error' },
    rules: {
      '@typescript-eslint/consistent-type-imports': 'error',
      '@typescript-eslint/restrict-template-expressions': ['error', { allowNumber: true }],
      '@typescript-eslint/no-confusing-void-expression': ['error', { ignoreArrowShorthand: true }],
      'no-restricted-imports': ['error', { patterns: [tauri] }],
      // Each of these walks the full type of every assignment, which takes minutes. The UI has no enums and few classes.
      '@typescript-eslint/no-unsafe-class-instance-assignment': 'off',
      '@typescript-eslint/no-unsafe-enum-assignment': 'off',
    },
  },
  {
    files: ['**/*.tsx'],
    plugins: { 'react-hooks': reactHooks, 'jsx-a11y': jsxA11y },
    rules: {
      'react-hooks/rules-of-hooks': 'error',
      ...jsxA11y.flatConfigs.strict.rules,
      'no-restricted-syntax': [
        'error',
        {
          selector: 'JSXOpeningElement[name.name=/^[a-z]/] > JSXAttribute[name.name="title"]',
          message: "The system's tooltip stays over the window after a click: use tip() of primitives/Tips.",
        },
      ],
    },
  },
  // These rules run the React Compiler on each file, and the tests define hardly any components.
  { files: ['**/*.tsx'], ignores: ['**/*.test.tsx'], rules: reactHooks.configs.recommended.rules },
  { files: ['src/platform/**'], rules: { 'no-restricted-imports': 'off' } },
  { files: ['eslint.config.js', 'dev.js'], ...tseslint.configs.disableTypeChecked },
);
