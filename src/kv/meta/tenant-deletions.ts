/**
 * What the cluster metadata holds while a tenant is deleted. `features/tenant/deletion/README.md` describes the protocol.
 *
 *     tenant-deletions   <tenant>             the progress, as JSON
 *     tenant-notices     <process>/<tenant>   a {@link Notice}: isFenced u8 | isFinal u8
 *     erasure            required             `true`. It stays afterwards.
 */
import type { MetaCommand, Setting } from './contract.ts'
import type { MetaState } from './state.ts'

export const DELETIONS_SECTION = 'tenant-deletions'
export const NOTICES_SECTION = 'tenant-notices'

/** Orders one process to end its work for a tenant. The process acknowledges it by removing it. */
export interface Notice {
  /** The process was down, so the deletion goes on without it, and the ranges refuse its requests for the tenant. */
  isFenced: boolean
  /** The stored data is removed, so the process also drops what it has in memory. */
  isFinal: boolean
}

export function noticeName(member: string, tenant: string): string {
  return `${member}/${tenant}`
}

export function parseNoticeName(name: string): { member: string; tenant: string } {
  const cut = name.indexOf('/')
  return { member: name.slice(0, cut), tenant: name.slice(cut + 1) }
}

export function encodeNotice({ isFenced, isFinal }: Notice): Uint8Array {
  return Uint8Array.of(Number(isFenced), Number(isFinal))
}

export function decodeNotice({ value }: Setting): Notice {
  return { isFenced: value[0] === 1, isFinal: value[1] === 1 }
}

export function noticeOf(state: MetaState, member: string, tenant: string): Notice | null {
  const setting = state.setting(NOTICES_SECTION, noticeName(member, tenant))
  return setting && decodeNotice(setting)
}

export function noticesTo(state: MetaState, member: string): Generator<Setting> {
  return state.settingsFrom(NOTICES_SECTION, noticeName(member, ''))
}

/** It allocates nothing while no process has a notice, because a range asks for every batch. */
export function hasNotices(state: MetaState, member: string): boolean {
  return state.settings.has(NOTICES_SECTION) && !noticesTo(state, member).next().done
}

/** Whether a tenant is being deleted, or was deleted without this process, which has yet to acknowledge that. */
export function isDeleting(state: MetaState, member: string, tenant: string): boolean {
  return state.setting(DELETIONS_SECTION, tenant) !== null || noticeOf(state, member, tenant) !== null
}

/** Returns the tenants whose data a command may change. The name of a tenant's setting begins with the tenant. */
export function tenantsOfCommand(command: MetaCommand): string[] {
  // Usage outlives its tenant.
  if (command.type === 'write-records')
    return command.writes.flatMap(({ table, tenant }) => (table === 'usage' ? [] : tenant))
  if (command.type === 'append-records') return command.entries.map(({ tenant }) => tenant)
  if (command.type !== 'set') return []
  return command.changes.flatMap(({ section, name }) => (section === NOTICES_SECTION ? [] : name.split('/', 1)))
}

/** This setting exists from the cluster's first deletion on. Until then, no node compacts its files to erase a former replica. */
export const ERASURE_REQUIRED = { section: 'erasure', name: 'required' } as const

export function isErasureRequired(state: MetaState): boolean {
  return Boolean(state.setting(ERASURE_REQUIRED.section, ERASURE_REQUIRED.name))
}
