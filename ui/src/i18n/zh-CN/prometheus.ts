import type { InWords } from '../en';
import type { prometheus as english } from '../en/prometheus';

/** The settings card for Prometheus. */
export const prometheus: InWords<typeof english> = {
  'prometheus.title': 'Prometheus',
  'prometheus.line': '每台主机都可以通过 TCP 端口向持有只读 API 令牌的客户端提供指标。连接未加密；如需 TLS，请监听 127.0.0.1 并使用反向代理。',
  'prometheus.address': '监听地址',
  'prometheus.address.all': '所有 IPv4 地址',
  'prometheus.address.loopback': '仅 127.0.0.1',
  'prometheus.port': '端口',
  'prometheus.port.invalid': '请输入 1 至 65535 之间的端口。',
  'prometheus.port.taken': '未更改：该端口在此主机上已被占用，请使用其他端口。',
  'prometheus.enable': '启用指标',
  'prometheus.apply': '应用到所有主机',
  'prometheus.disable': '禁用指标',
  'prometheus.disable.none': '可达的主机均未提供指标。',
  'prometheus.busy': '正在更改主机设置…',
  'prometheus.loading': '正在加载主机设置…',
  'prometheus.state.disabled': '已禁用',
  'prometheus.state.listening': '正在监听 {{address}}',
  'prometheus.state.unreachable': '不可达，此处已略过',
  'prometheus.state.down': '未在监听：{{reason}}',
  'prometheus.config': 'Prometheus 配置',
  'prometheus.config.line': '将以下内容添加到 prometheus.yml，然后创建一个对所有实例具有只读权限的 API 令牌，并将其密钥保存到凭据文件中。',
};
