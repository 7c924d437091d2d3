/**
 * Connects the roles of this node's configuration file to the rules of `kv/files`. Roles and settings cannot share a
 * write, so the value in force is a digest in the file record. Each node whose file has that digest makes the role match.
 */
import { decodeRole, type Role } from '../../auth/builtin/records.ts'
import { NOT_FORMED } from '../../cluster/feature-gates.ts'
import type { Config } from '../../config/index.ts'
import { configuredRole } from '../../config/schema-roles.ts'
import type { RecordStore } from '../../kv/client/record-store.ts'
import type { Fields } from '../../kv/files/decide.ts'
import { FileFollower, type FollowerParts } from '../../kv/files/follower.ts'
import { digestField, fileRecord, sectionOf } from '../../kv/files/records.ts'
import type { MetaState, SettingChange } from '../../kv/meta/index.ts'
import { isDeleting } from '../../kv/meta/tenant-deletions.ts'
import type { FeatureConfiguration, PendingDefinition } from '../descriptor.ts'
import type { RoleAdmin } from './role-admin.ts'

const KIND = 'roles'
export const DECLARED_ROLES_SECTION = sectionOf(KIND)

type RoleName = Pick<Role, 'tenant' | 'name'>

interface Parts extends FollowerParts {
  records: RecordStore
  roles: Pick<RoleAdmin, 'set'>
}

export function keyOfRole({ tenant, name }: RoleName): string {
  return `${tenant}/${name}`
}

/** Whether the file of a node that has not been removed defines the role. */
export function isDeclaredRole(state: MetaState, role: RoleName): boolean {
  return declarers(state, keyOfRole(role)).length > 0
}

/** Returns the names of a tenant's roles that a file defines. */
export function declaredRoles(state: MetaState, tenant: string): string[] {
  const keys = Array.from(state.settingsFrom(DECLARED_ROLES_SECTION, `${tenant}/`), ({ name }) => name)
  return keys.filter((key) => declarers(state, key).length > 0).map((key) => nameOf(key).name)
}

export class ConfiguredRoles implements FeatureConfiguration {
  readonly #parts: Parts
  readonly #follower: FileFollower
  readonly #unwatch: () => void
  #roles = new Map<string, { role: Role; fields: Fields }>()

  constructor(parts: Parts) {
    const { meta, records, self, log } = parts
    this.#parts = parts
    this.#follower = new FileFollower(parts, {
      name: KIND,
      nodes: (key) => declarers(meta.state, key),
      deletes: () => false,
      target: {
        section: DECLARED_ROLES_SECTION,
        noun: 'role',
        blocked: () => (meta.state.isFormed ? null : NOT_FORMED),
        inForce: (key) => this.#inForce(key),
        isStored: (key) => this.#unapplied(key) === null,
        isDeleting: (key) => isDeleting(meta.state, self, nameOf(key).tenant),
        keeps: (_key, _field, _from, to) => to === undefined,
        store: (key, _value, changes) => this.#store(key, changes),
        refused: (key, reason) =>
          log.error({ ...logFields(key), reason }, 'Cannot apply a user role from the configuration file'),
      },
    })
    // A restore or an older node may replace a role.
    this.#unwatch = records.watch((changed) => {
      if (changed?.some((each) => each.table === 'roles' && this.#roles.has(keyOfRole(each))) ?? true)
        this.#follower.recheck()
    })
  }

  apply(config: Config): void {
    this.#roles = new Map(
      config.roles.map(configuredRole).map((role) => [keyOfRole(role), { role, fields: fieldsOf(role) }]),
    )
    this.#follower.replace(new Map(Array.from(this.#roles, ([key, { fields }]) => [key, fields])))
    this.#follower.start()
  }

  applied(msMax: number): Promise<void> {
    return this.#follower.settled(msMax)
  }

  /** A role holds back no publish, so only the refused ones are listed. */
  pending(): PendingDefinition[] {
    return [...this.#roles].flatMap(([key, { role }]) => {
      const problem = this.#follower.refusalOf(key)
      return problem === undefined
        ? []
        : { subject: `user role "${role.name}"`, tenant: role.tenant, filters: [], gates: [], problem }
    })
  }

  conflicts(): string[] {
    return []
  }

  warnings(): string[] {
    return [...this.#roles].flatMap(([key, { role }]) => {
      const subject = `roles: the role "${role.name}" of tenant "${role.tenant}"`
      if (this.#follower.overruled(key).length > 0)
        return `${subject} has the definition of another node's file; see \`flockmq status\``
      const isWaiting = this.#follower.unstored(key) !== null && this.#follower.refusalOf(key) === undefined
      return isWaiting
        ? `${subject} is not stored yet: that needs a quorum and open feature gates, and the node keeps trying`
        : []
    })
  }

  stop(): void {
    this.#unwatch()
    this.#follower.stop()
  }

  #inForce(key: string): Fields | null {
    return fileRecord(this.#parts.meta.state, KIND, key)?.value ?? null
  }

  /** Returns this file's role if it is the one in force, and the stored role differs. */
  #unapplied(key: string): Role | null {
    const { records } = this.#parts
    const own = this.#roles.get(key)
    if (own === undefined || !records.loaded || own.fields.definition !== this.#inForce(key)?.definition) return null
    const stored = records.get({ table: 'roles', ...nameOf(key) })
    return stored !== null && fieldsOf(decodeRole(stored)).definition === own.fields.definition ? null : own.role
  }

  async #store(key: string, changes: readonly SettingChange[]): Promise<boolean> {
    const { meta, roles, log } = this.#parts
    if (changes.length > 0 && !(await meta.write('role', changes))) return false
    if (changes.some(({ value }) => value === null))
      log.warn(
        logFields(key),
        'User role was removed from the configuration but still applies: delete it with `flockmq roles delete`',
      )
    const role = this.#unapplied(key)
    if (role === null) return true
    await roles.set({ limits: null, ...role })
    log.info(logFields(key), "User role updated from this node's configuration")
    return true
  }
}

/** Rules and limits are one field, so that a role never combines two files. */
function fieldsOf({ rules, limits, initial }: Role): Fields {
  return { definition: digestField({ rules, limits, initial }) }
}

function declarers(state: MetaState, key: string): string[] {
  return Object.keys(fileRecord(state, KIND, key)?.files ?? {}).filter((node) => !state.gone.has(node))
}

function nameOf(key: string): RoleName {
  const at = key.indexOf('/')
  return { tenant: key.slice(0, at), name: key.slice(at + 1) }
}

function logFields(key: string): Record<string, string> {
  const { tenant, name } = nameOf(key)
  return { role: name, tenant }
}
