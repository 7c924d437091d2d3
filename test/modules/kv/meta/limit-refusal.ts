import type { MetaCommand, MetaResponse } from '../../../../src/kv/meta/index.ts'
import { exceededLimit } from '../../../../src/kv/meta/setting-limits.ts'
import type { MetaState } from '../../../../src/kv/meta/state.ts'

/** For fakes of the metadata range: returns its refusal of a command that exceeds one of its limits, or null. */
export function limitRefusal(
  state: MetaState,
  { changes, limits = [] }: MetaCommand & { type: 'set' },
): MetaResponse | null {
  const limit = exceededLimit(limits, changes, {
    get: (section, name) => state.setting(section, name),
    list: (section, prefix) =>
      [...(state.settings.get(section)?.values() ?? [])].filter(({ name }) => name.startsWith(prefix)),
  })
  return limit < 0 ? null : { type: 'refused', reason: 'limit', detail: '', revision: state.revision, limit }
}
