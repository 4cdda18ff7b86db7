import { useI18n } from '../i18n/useI18n';
import styles from './Fingerprint.module.css';

/** Shows an SSH fingerprint in groups of eight characters. Copying it yields one unbroken string. */
export function Fingerprint({ label, type, fingerprint }: { label: string; type: string; fingerprint: string }) {
  const [scheme, digest] = fingerprint.includes(':') ? fingerprint.split(':', 2) : ['', fingerprint];
  const groups = digest?.match(/.{1,8}/g) ?? [];
  return (
    <div className={styles.fingerprint} role="group" aria-label={label}>
      <small>{[scheme, type].filter(Boolean).join(' · ')}</small>
      <code>
        {groups.map((group, index) => (
          // The groups never reorder, so the index is a stable key.
          <span key={`${String(index)}-${group}`}>{group}</span>
        ))}
      </code>
    </div>
  );
}

/** Explains how to verify a fingerprint on the host itself, without trusting the network. */
export function FingerprintInstructions({ type }: { type: string }) {
  const i18n = useI18n();
  return (
    <p className={styles.quiet}>
      {i18n.t('add_host.key.compare')} <code className={styles.command}>{fingerprintCommand(type)}</code> {i18n.t('add_host.key.same')}
    </p>
  );
}

/** Returns the command that prints the fingerprint of an OpenSSH server's host key of this type. */
function fingerprintCommand(type: string): string {
  const algorithm = type.includes('ed25519') ? 'ed25519' : type.includes('ecdsa') ? 'ecdsa' : 'rsa';
  return `ssh-keygen -lf /etc/ssh/ssh_host_${algorithm}_key.pub`;
}
