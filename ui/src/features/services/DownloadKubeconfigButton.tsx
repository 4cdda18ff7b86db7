import { loadBalancerAddress } from '../../domain/virtualIp';
import type { RoleService } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { showCommandError } from '../../session/instances';

/** Saves administrator credentials for a Kubernetes stack, which connect through the pool's load balancer. */
export function DownloadKubeconfigButton({ controlPlane: { host, role, service } }: { controlPlane: RoleService }) {
  const session = useSession();
  const i18n = useI18n();
  const download = async () => {
    const server = loadBalancerAddress(session.pool.getState().pool, service.id) ?? 'localhost';
    try {
      const kubeconfig = await session.platform.call('stack_kubeconfig', { machine: host.id, stack: role.stack, server });
      downloadFile(session.toasts, `${role.stack}-kubeconfig.yaml`, 'application/yaml', kubeconfig);
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  return (
    <Button icon="key" onClick={() => void download()}>
      {i18n.t('stacks.kubeconfig')}
    </Button>
  );
}
