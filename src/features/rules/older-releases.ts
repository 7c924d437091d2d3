import { BrokerError } from '../../base/errors.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { MemoryParts } from './memory.ts'

/** Keeps the memory of `changed` unused until all nodes maintain it. */
export function besideOlderReleases(
  gates: { isOpen(gate: Gate): boolean },
  meta: Pick<MetaSettings, 'catchUp'>,
  send: MemoryParts['step'],
): Pick<MemoryParts, 'step' | 'epoch'> {
  const hasMemory = (): boolean => gates.isOpen('changed-memory')
  /** The check of the gate that has not been sent yet, and the number of writes that wait for any such check. */
  let nextCheck: Promise<boolean> | null = null
  let waiting = 0

  /** Another node may already use the memory, so a closed gate is believed only after a linearizable read. */
  const sendIfOpened: MemoryParts['step'] = async (tenant, key, step) => {
    nextCheck ??= Promise.resolve().then(() => {
      nextCheck = null
      return meta.catchUp()
    })
    waiting++
    try {
      if (await nextCheck) return hasMemory() ? send(tenant, key, step) : null
      throw new BrokerError('UNAVAILABLE', "Cannot publish: this node is behind the cluster's settings; retry later")
    } finally {
      waiting--
    }
  }

  return {
    step(tenant, key, step) {
      if (step.op === 'settle') return hasMemory() ? send(tenant, key, step) : sendIfOpened(tenant, key, step)
      return hasMemory() && waiting === 0 ? send(tenant, key, step) : Promise.resolve(null)
    },
    // A node without this gate leaves the records of input topics outdated, so no value from then may match afterwards.
    epoch: () => (gates.isOpen('changed-inputs') ? '+inputs' : ''),
  }
}
