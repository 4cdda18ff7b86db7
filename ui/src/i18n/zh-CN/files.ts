import type { files as english } from '../en/files';
import type { InWords } from '../en';

/** Words of files that go to an instance. */
export const files: InWords<typeof english> = {
  'file.open': '发送文件…',
  'file.title': '发送文件到 {{name}}',
  'file.line': '文件会放到 {{user}} 的主目录。也可以从文件管理器把文件拖到实例上。',
  'file.path': '本机上的文件',
  'file.choose': '选择文件…',
  'file.path.none': '请填写文件及其所在目录。',
  'file.send': '发送',
  'file.sending': '{{file}} 正在发送到 {{name}}：{{share}}',
  'file.done': '{{file}} 已在 {{name}} 的主目录中。',
  'file.not_taken': '{{name}} 无法接收文件',
  'file.not_taken.why': '文件通过 SSH 发送。实例需要正在运行、已发布 SSH 端口，并有首次启动时创建的用户。',
};
