import { useState } from 'react';

import { EditDialog } from '../../components/EditDialog';
import { formatAmount, parseAmount, MAX_RENTED_SITES } from '../../domain/cloudBursting';
import { type ReportedService, listServices, listSites } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

/** Dialog that sets a service's cloud bursting budget and the cost of a member at each rented site. */
export function CloudBurstingDialog({ id }: { id: string }) {
  const pool = useSession().pool((state) => state.pool);
  const reported = listServices(pool).find(({ service }) => service.id === id);
  return reported ? <BudgetForm reported={reported} sites={listSites(pool)} /> : null;
}

function BudgetForm({ reported: { service, host }, sites }: { reported: ReportedService; sites: ReadonlySet<string> }) {
  const session = useSession();
  const i18n = useI18n();
  const { rent: budget } = service;
  const [priceInputs, setPriceInputs] = useState(() => new Map(Object.entries(budget?.prices ?? {}).map(([site, price]) => [site, formatAmount(price)])));
  const [budgetInput, setBudgetInput] = useState(budget ? formatAmount(budget.cost_max) : '');
  const { isBusy, close, submit } = useDialogSubmit();
  const pricedSites = [...priceInputs].filter(([, text]) => text.trim() !== '');
  const amountError = (text: string) => (text.trim() === '' || parseAmount(text) !== undefined ? undefined : i18n.t('services.bursting.bad'));
  const maxCost = parseAmount(budgetInput);
  const validate = () => {
    if (pricedSites.length > MAX_RENTED_SITES) return i18n.t('services.bursting.too_many', { max: MAX_RENTED_SITES });
    if (pricedSites.some(([, text]) => amountError(text) !== undefined)) return i18n.t('services.bursting.bad');
    return pricedSites.length > 0 && maxCost === undefined ? i18n.t('services.bursting.most.missing') : undefined;
  };
  const handleSubmit = async () => {
    const prices = Object.fromEntries(pricedSites.map(([site, text]) => [site, parseAmount(text) ?? 0]));
    const newBudget = pricedSites.length > 0 ? { prices, cost_max: maxCost ?? 0 } : null;
    await submit(session.platform.call('service_budget_set', { machine: host.id, service: service.id, rent: newBudget }));
  };
  return (
    <EditDialog
      stored={budget}
      title={i18n.t('services.bursting.ask', { name: service.name })}
      subtitle={i18n.t('services.bursting.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('services.bursting.yes'), disabledReason: validate() }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void handleSubmit();
      }}
    >
      {[...new Set([...sites, ...priceInputs.keys()])].sort().map((site) => (
        <Field
          key={site}
          label={i18n.t('services.bursting.price', { site })}
          value={priceInputs.get(site) ?? ''}
          onValue={(text) => setPriceInputs(new Map(priceInputs).set(site, text))}
          inputMode="decimal"
          placeholder={i18n.t('services.bursting.own')}
          problem={amountError(priceInputs.get(site) ?? '')}
        />
      ))}
      <Field
        label={i18n.t('services.bursting.most')}
        value={budgetInput}
        onValue={setBudgetInput}
        inputMode="decimal"
        hint={i18n.t(service.keeps_data === true ? 'services.bursting.most.hint.keeps' : 'services.bursting.most.hint')}
        problem={amountError(budgetInput)}
      />
    </EditDialog>
  );
}
