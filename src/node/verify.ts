import type { Engine } from '../kv/engine/engine.ts'
import { type Setting, verifyMeta } from '../kv/meta/index.ts'
import { type ServiceVerifier, type StoreReport, type VerifiedRange, verifyStore } from '../kv/store/offline/verify.ts'
import { SERVICES } from '../services/index.ts'

/** Verifies all stored records, each with the verifier of the service that owns it. */
export function verifyNode(engine: Engine, report: StoreReport): VerifiedRange[] {
  const keySpaces = SERVICES.flatMap(({ keySpace }) => keySpace ?? [])
  const sections = SERVICES.flatMap(({ sections = [] }) => sections)
  const verifySetting = (setting: Setting) => sections.find(({ name }) => name === setting.section)?.verify?.(setting)
  const cluster: ServiceVerifier = (reader, _boundary, own) => verifyMeta(reader, own, verifySetting)
  const verifiers = Object.fromEntries(keySpaces.map(({ name, verifier }) => [name, verifier(engine)]))
  const deferring = keySpaces.flatMap(({ deferring }) => deferring ?? [])
  return verifyStore(engine, { ...verifiers, cluster }, report, deferring)
}
