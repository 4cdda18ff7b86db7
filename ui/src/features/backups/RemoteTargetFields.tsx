// The settings of each kind of remote target.

import { useEffect, useState } from 'react';

import type { ApiError, S3Bucket, SftpFolder } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Checkbox, Field, TextArea } from '../../primitives/Field';
import { Disclosure, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import styles from './Backups.module.css';
import { ErrorNotice } from './ErrorNotice';

const PORT_MAX = 65_535;

interface S3FieldsProps {
  bucket: S3Bucket;
  onChange: (bucket: S3Bucket) => void;
  secret: string;
  onSecret: (secret: string) => void;
  hasStoredSecret: boolean;
}

export function S3Fields({ bucket, onChange, secret, onSecret, hasStoredSecret }: S3FieldsProps) {
  const i18n = useI18n();
  const [hasAdvancedSettings] = useState(bucket.is_dns_style || bucket.ca_certificate !== undefined);
  const text = (field: 'endpoint' | 'bucket' | 'prefix' | 'region' | 'access_key_id') => ({
    label: i18n.t(`backup_targets.s3.${field}`),
    value: bucket[field],
    onValue: (value: string) => onChange({ ...bucket, [field]: value }),
  });
  return (
    <>
      <Field {...text('endpoint')} placeholder="https://s3.eu-central-1.amazonaws.com" />
      <div className={styles.fieldPair}>
        <Field {...text('bucket')} />
        <Field {...text('region')} placeholder="us-east-1" />
      </div>
      <Field {...text('prefix')} />
      <Field {...text('access_key_id')} />
      <Field
        type="password"
        label={i18n.t('backup_targets.s3.secret')}
        hint={i18n.t(hasStoredSecret ? 'backup_targets.s3.secret.keep' : 'backup_targets.s3.secret.hint')}
        value={secret}
        onValue={onSecret}
      />
      <Disclosure title={i18n.t('backup_targets.s3.advanced')} startsOpen={hasAdvancedSettings}>
        <Stack>
          <Checkbox
            label={i18n.t('backup_targets.s3.dns')}
            hint={i18n.t('backup_targets.s3.dns.hint')}
            checked={bucket.is_dns_style}
            onCheck={(isDnsStyle) => onChange({ ...bucket, is_dns_style: isDnsStyle })}
          />
          <TextArea
            label={i18n.t('backup_targets.s3.ca')}
            hint={i18n.t('backup_targets.s3.ca.hint')}
            value={bucket.ca_certificate ?? ''}
            onValue={(pem) => onChange({ ...bucket, ca_certificate: pem })}
          />
        </Stack>
      </Disclosure>
    </>
  );
}

interface SftpFieldsProps {
  hostId: string;
  targetId: string;
  folder: SftpFolder;
  onChange: (folder: SftpFolder) => void;
}

export function SftpFields({ hostId, targetId, folder, onChange }: SftpFieldsProps) {
  const i18n = useI18n();
  const { host, port, user, path } = folder;
  const parsePort = (text: string) => Math.min(Number(text.replace(/\D/g, '')), PORT_MAX);
  return (
    <>
      <div className={styles.fieldPair}>
        {/* The confirmed host key belongs to the previous server. */}
        <Field
          label={i18n.t('backup_targets.sftp.host')}
          placeholder="nas.example.com"
          value={host}
          onValue={(typed) => onChange({ host: typed, port, user, path })}
        />
        <Field
          label={i18n.t('backup_targets.sftp.port')}
          inputMode="numeric"
          value={port === 0 ? '' : String(port)}
          onValue={(typed) => onChange({ host, port: parsePort(typed), user, path })}
        />
      </div>
      <Field label={i18n.t('backup_targets.sftp.user')} value={user} onValue={(typed) => onChange({ ...folder, user: typed })} />
      <Field
        label={i18n.t('backups.folder')}
        placeholder="/srv/backups"
        hint={i18n.t('backup_targets.sftp.path.hint')}
        value={path}
        onValue={(typed) => onChange({ ...folder, path: typed })}
      />
      <PublicKey hostId={hostId} targetId={targetId} />
    </>
  );
}

function PublicKey({ hostId, targetId }: { hostId: string; targetId: string }) {
  const i18n = useI18n();
  const { platform } = useSession();
  const [{ key, error }, setResult] = useState<{ key?: string | undefined; error?: ApiError }>({});
  useEffect(() => {
    platform.call('host_backups', { machine: hostId, action: { kind: 'get_target_key', id: targetId } }).then(
      (result) => setResult({ key: result.target_key?.public_key }),
      (thrown: unknown) => setResult({ error: toCommandRefused(thrown, '').error }),
    );
  }, [platform, hostId, targetId]);
  if (error) return <ErrorNotice error={error} />;
  return (
    <div className={styles.sheet}>
      <p>{i18n.t(key === undefined ? 'backups.state.loading' : 'backup_targets.sftp.key.hint')}</p>
      {key !== undefined && (
        <CopyableCode label={i18n.t('backup_targets.sftp.key')} text={key} copyLabels={[i18n.t('backups.key.copy'), i18n.t('backups.key.copied')]} />
      )}
    </div>
  );
}
