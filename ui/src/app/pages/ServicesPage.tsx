import { IngressForwards } from '../../features/ingress/IngressForwards';
import { ServiceNames } from '../../features/names/NameSwitch';
import { ServiceActionBar } from '../../features/services/ServiceActionBar';
import { ServiceBrowser } from '../../features/services/ServiceBrowser';
import { useI18n } from '../../i18n/useI18n';
import { Page } from '../../primitives/Page';
import { useSession } from '../../session';
import { onDemand } from '../onDemand';

const TrafficCard = onDemand(async () => (await import('../../features/practice/TrafficCard')).TrafficCard);

/** The pool's services and stacks. `id` selects the one whose details are shown. */
export function ServicesPage({ id }: { id: string | undefined }) {
  const { practice } = useSession().platform;
  const i18n = useI18n();
  return (
    <Page title={i18n.t('nav.services')} summary={i18n.t('services.line')} actions={<ServiceActionBar />}>
      <ServiceBrowser
        selectedId={id}
        renderIngress={(serviceId) => (
          <>
            <ServiceNames id={serviceId} />
            <IngressForwards id={serviceId} />
          </>
        )}
      />
      {practice && <TrafficCard />}
    </Page>
  );
}
