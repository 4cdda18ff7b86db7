/** Words of files that go to an instance. */
export const files = {
  'file.open': 'Send a file…',
  'file.title': 'Send a file to {{name}}',
  'file.line': 'It goes to the home folder of {{user}}. You can also drop a file onto the instance, from your file manager.',
  'file.path': 'File on this computer',
  'file.choose': 'Choose a file…',
  'file.path.none': 'Say which file, with its folder.',
  'file.send': 'Send',
  'file.sending': '{{file}} goes to {{name}}: {{share}}',
  'file.done': '{{file}} is in the home folder on {{name}}.',
  'file.not_taken': '{{name}} takes no files',
  'file.not_taken.why': 'Files go over SSH. It has to run, with its SSH port published and a user who was made at its first start.',
} as const;
