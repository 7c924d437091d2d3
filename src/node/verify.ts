import { FEATURES } from '../features/index.ts'
import { nameDamage, RECONCILERS } from '../features/mend.ts'
import type { Damage } from '../kv/engine/damage.ts'
import type { Engine } from '../kv/engine/engine.ts'
import type { VerifiedRange } from '../kv/store/offline/replay.ts'
import { type StoreReport, verifyStore } from '../kv/store/offline/verify.ts'

const DEFERRING = FEATURES.flatMap(({ keySpace }) => keySpace?.deferring ?? [])

/**
 * Verifies all stored records, by a dry run of each key space's reconciler. It names the records that the engine
 * cannot read, and makes the engine continue after them.
 */
export function verifyNode(engine: Engine, report: StoreReport): VerifiedRange[] {
  const unreadable = new Set<Damage['family']>()
  if (engine.damage !== undefined) engine.damage.tolerant = true
  const unsubscribe = engine.damage?.subscribe((damage) => {
    const { family, start = null, reason } = damage
    unreadable.add(family)
    const text = `Cannot read ${family === null ? '' : 'the '}${nameDamage(damage)}: ${reason}`
    report.family(family ?? 'meta', '').damage(start, text)
  })
  // The counters around an unreadable record are bound to be wrong, and would only hide it.
  const family: StoreReport['family'] = (name, range) => {
    const own = report.family(name, range)
    return { ...own, damage: (key, reason) => void (unreadable.has(name) || own.damage(key, reason)) }
  }
  try {
    return verifyStore(engine, RECONCILERS, { family }, DEFERRING)
  } finally {
    unsubscribe?.()
  }
}
