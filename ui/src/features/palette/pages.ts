import { SECTION_ICONS } from '../../components/sections';
import { SECTION_FEATURES } from '../../domain/platformFeatures';
import { SECTIONS } from '../../domain/route';
import type { I18n } from '../../i18n/useI18n';
import type { Session } from '../../session';
import { titled, type Command } from './command';

/** The pages in the sidebar. Each is also found by the features that it holds. */
export function listPages({ view, platform }: Session, i18n: I18n): Command[] {
  return SECTIONS.map((page) => ({
    ...titled(i18n, `nav.${page}`, `palette.also.page.${page}`),
    icon: SECTION_ICONS[page],
    needs: SECTION_FEATURES[page],
    // The description names features that the platform may lack.
    detail: platform.missingFeatures ? undefined : i18n.t(`palette.page.${page}`),
    run: () => view.getState().navigate({ page }),
  }));
}
