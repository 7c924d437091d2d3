/**
 * Decides from the cluster metadata whether a newer topic prefix, such as `$delayed/`, is still an ordinary one.
 *
 *     gate closed ─► gate open, check pending ─► check done
 *     ordinary       ordinary                    as the tenant's setting says
 *
 * The check finds the tenants that already use the prefix. It is recorded as pending before the gate can open, so no node
 * sees the open gate without it. A new cluster, and one whose gate opened under an earlier release, has no such record.
 *
 * The gate `session-owners` needs no check. Its record only shows that the cluster is older than that gate.
 * The checks of `unlimited-queues` and `default-role` store what has changed with their defaults: see `default-lifting.ts`.
 */
import type { BaselineGate } from '../../cluster/baseline-gates.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import { GATE_CHECKS_SECTION, isKeptClosed, type MetaState, type SettingChange } from '../../kv/meta/index.ts'
import { DEFAULT_PREFIXES, PREFIX_LEVELS, type PrefixSetting } from '../../tenant/index.ts'

/** The gate with which each prefix got its meaning. */
export const PREFIX_GATES = {
  delayedPublish: 'delayed',
  streamReplay: 'streams',
  presence: 'presence',
  sparkplugAware: 'rules',
} as const satisfies Record<PrefixSetting, BaselineGate>

type CheckedGate = Gate | BaselineGate

const PENDING = 0
const DONE = 1

/** Returns the settings whose prefix is ordinary for all tenants. */
export function ordinaryPrefixes(state: MetaState): PrefixSetting[] {
  return (Object.keys(PREFIX_LEVELS) as PrefixSetting[]).filter((name) => {
    const gate = PREFIX_GATES[name]
    return isCheckPending(state, gate) || isKeptClosed(state, gate)
  })
}

/** True if the cluster has run a release in which sessions belonged to client ids, and not to users. */
export function predatesSessionOwners(state: MetaState): boolean {
  return state.setting(GATE_CHECKS_SECTION, 'session-owners') !== null || isKeptClosed(state, 'session-owners')
}

/** True if a gate, which may be one of a newer release, is open, but its feature still waits for the check. */
export function isOpening(state: MetaState, gate: string): boolean {
  return state.gates.has(gate) && isCheckPending(state, gate)
}

/** Returns the closed gates whose check is not yet recorded as pending. */
export function unrecordedChecks(state: MetaState): CheckedGate[] {
  const gates: CheckedGate[] = [
    ...DEFAULT_PREFIXES.map((name) => PREFIX_GATES[name]),
    'session-owners',
    'unlimited-queues',
    'default-role',
  ]
  return gates.filter((gate) => isKeptClosed(state, gate) && state.setting(GATE_CHECKS_SECTION, gate) === null)
}

/** Records the checks of the closed gates as pending. A node does so before it registers, because that may open them. */
export async function recordChecks(meta: MetaSettings): Promise<void> {
  if (unrecordedChecks(meta.state).length === 0) return
  // The copy of a node that was down may show a gate as closed that has opened since. If it still lags, a node
  // with a current copy, such as the leader, records the checks.
  if (!(await meta.catchUp())) return
  for (const gate of unrecordedChecks(meta.state)) {
    await meta.write('the check of gate', [changeOf(gate, gate === 'session-owners' ? DONE : PENDING, 0)])
  }
}

export async function finishCheck(meta: MetaSettings, gate: CheckedGate): Promise<void> {
  await meta.write('the check of gate', [changeOf(gate, DONE, null)])
}

export function isCheckPending(state: MetaState, gate: string): boolean {
  return state.setting(GATE_CHECKS_SECTION, gate)?.value[0] === PENDING
}

function changeOf(gate: CheckedGate, value: number, expected: number | null): SettingChange {
  return { section: GATE_CHECKS_SECTION, name: gate, value: Uint8Array.of(value), expected }
}
