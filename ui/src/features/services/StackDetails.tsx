import type { ReactNode } from 'react';

import { canResizeRole, describeRoleStatus, type RoleService, type Stack } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Actions, Fact, Facts } from '../../primitives/Panel';
import { useSession } from '../../session';
import { DownloadKubeconfigButton } from './DownloadKubeconfigButton';
import { CloudBurstingSummary, MemberCountButtons, MemberList, ServiceEndpoints, ServiceWarnings, useCloudBurstingAction } from './ServiceCardParts';
import styles from './Services.module.css';

/** A deployed stack, with its roles in start order. */
export function StackDetails({ stack, renderIngress }: { stack: Stack; renderIngress: (service: string) => ReactNode }) {
  const i18n = useI18n();
  const { openDialog } = useSession().view.getState();
  const { id } = stack.roles[0].service;
  const controlPlane = stack.roles.find(({ role }) => role.has_kubeconfig);
  const actions = (
    <>
      {controlPlane && <DownloadKubeconfigButton controlPlane={controlPlane} />}
      {/* A control plane's secrets are key material, which nobody types in. */}
      {stack.roles.some(({ role }) => role.has_secrets && !role.has_kubeconfig) && (
        <Button icon="key" onClick={() => openDialog({ kind: 'stack_passwords', id })}>
          {i18n.t('stacks.passwords')}
        </Button>
      )}
      <Button onClick={() => openDialog({ kind: 'delete_stack', id })}>{i18n.t('stacks.delete')}</Button>
    </>
  );
  return (
    <Card title={stack.name} hint={i18n.t('stacks.plan.roles')} actions={actions}>
      <ol className={styles.roles}>
        {stack.roles.map((roleService) => (
          <Role
            key={roleService.service.id}
            roleService={roleService}
            canResize={canResizeRole(stack, roleService)}
            ingress={renderIngress(roleService.service.id)}
          />
        ))}
      </ol>
    </Card>
  );
}

function Role({ roleService, canResize, ingress }: { roleService: RoleService; canResize: boolean; ingress: ReactNode }) {
  const i18n = useI18n();
  const { role, service } = roleService;
  const bursting = useCloudBurstingAction(service);
  const hasStarted = role.waits_for.length === 0;
  return (
    <li className={styles.details} aria-label={role.name}>
      <div>
        <div className={styles.resize}>
          <h3>
            {role.name} <small>{i18n.format(describeRoleStatus(roleService, i18n.locale))}</small>
          </h3>
          {hasStarted && canResize && (
            <Actions>
              <MemberCountButtons reported={roleService} />
              {bursting.disabledReason === undefined && (
                <Button small onClick={bursting.run}>
                  {bursting.label}
                </Button>
              )}
            </Actions>
          )}
        </div>
        {service.members.length > 0 && <MemberList reported={roleService} />}
        <CloudBurstingSummary reported={roleService} />
        <ServiceWarnings reported={roleService} />
      </div>
      {hasStarted && service.port !== undefined && (
        <Facts>
          <Fact name={i18n.t('services.balancing')}>
            <ServiceEndpoints reported={roleService} ingress={ingress} />
          </Fact>
        </Facts>
      )}
    </li>
  );
}
