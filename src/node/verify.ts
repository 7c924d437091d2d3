import type { Damage } from '../kv/engine/damage.ts'
import type { Engine } from '../kv/engine/engine.ts'
import { type Setting, verifyMeta } from '../kv/meta/index.ts'
import { type ServiceVerifier, type StoreReport, type VerifiedRange, verifyStore } from '../kv/store/offline/verify.ts'
import { SERVICES } from '../services/index.ts'
import { nameDamage } from './mend/records.ts'

/**
 * Verifies all stored records, each with the verifier of the service that owns it. It names the records that the engine
 * cannot read, and makes the engine continue after them.
 */
export function verifyNode(engine: Engine, report: StoreReport): VerifiedRange[] {
  const unreadable = new Set<Damage['family']>()
  if (engine.damage !== undefined) engine.damage.tolerant = true
  const unsubscribe = engine.damage?.subscribe((damage) => {
    const { family, start = null, reason } = damage
    unreadable.add(family)
    report
      .family(family ?? 'meta', '')
      .damage(start, `Cannot read ${family === null ? '' : 'the '}${nameDamage(damage)}: ${reason}`)
  })
  // The counters around an unreadable record are bound to be wrong, and would only hide it.
  const family: StoreReport['family'] = (name, range) => {
    const own = report.family(name, range)
    return { ...own, damage: (key, reason) => void (unreadable.has(name) || own.damage(key, reason)) }
  }
  try {
    return verifyRecords(engine, { family })
  } finally {
    unsubscribe?.()
  }
}

function verifyRecords(engine: Engine, report: StoreReport): VerifiedRange[] {
  const keySpaces = SERVICES.flatMap(({ keySpace }) => keySpace ?? [])
  const sections = SERVICES.flatMap(({ sections = [] }) => sections)
  const verifySetting = (setting: Setting) => sections.find(({ name }) => name === setting.section)?.verify?.(setting)
  const cluster: ServiceVerifier = (reader, _boundary, own) => verifyMeta(reader, own, verifySetting)
  const verifiers = Object.fromEntries(keySpaces.map(({ name, verifier }) => [name, verifier(engine)]))
  const deferring = keySpaces.flatMap(({ deferring }) => deferring ?? [])
  return verifyStore(engine, { ...verifiers, cluster }, report, deferring)
}
