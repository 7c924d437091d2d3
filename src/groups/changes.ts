/**
 * The steps that change a declared group. Each is idempotent, and the queue ignores those of an older version.
 *
 *     create, update   store the record as `starting`; declare the partitions; add the route; store it as `collecting`
 *     delete           replace the record with a tombstone; undeclare the partitions; update the route; remove the tombstone
 */

import { isDeepStrictEqual } from 'node:util'
import { BrokerError } from '../base/errors.ts'
import { invalidOptions, quoted } from '../base/options/option-mapping.ts'
import { RETRY } from '../base/scheduling/compare-and-set.ts'
import { type Clock, type Random, randomName } from '../base/time/clock.ts'
import type { Gate } from '../cluster/feature-gates.ts'
import type { Dist } from '../dist/index.ts'
import { orderKeyOf, orderOf } from '../domain/group-order.ts'
import { toDropPolicy, toQueueLimit } from '../domain/queue-limits.ts'
import { type DeclaredQueues, groupInbox, groupRoute, type QueueClient } from '../inbox/index.ts'
import { CatalogChanges, ID_LENGTH } from '../kv/catalog/changes.ts'
import type { CatalogCopy } from '../kv/catalog/copy.ts'
import { keyOf, type Named } from '../kv/catalog/kind.ts'
import type { MetaSettings } from '../kv/controller/meta-settings.ts'
import type { SettingsSource } from '../tenant/index.ts'
import { type GroupDefinition, groupKeyOf } from './contract.ts'
import { type InheritedSettings, parseGroupDefinition } from './definition.ts'
import { FORMER_DEFAULTS, type GroupRecord } from './records.ts'

export interface ChangeParts {
  inbox: { declared: DeclaredQueues; queues: Pick<QueueClient, 'report'> }
  dist: Pick<Dist, 'change'>
  settings: Pick<SettingsSource, 'of'>
  clock: Clock
  random: Random
}

interface Excess {
  key: 'messagesMax' | 'bytesMax'
  problem: string
}

export class GroupChanges extends CatalogChanges<GroupRecord> {
  readonly #parts: ChangeParts
  readonly #copy: CatalogCopy<GroupRecord>
  readonly #meta: MetaSettings

  constructor(parts: ChangeParts, copy: CatalogCopy<GroupRecord>, meta: MetaSettings) {
    super(copy, meta)
    this.#parts = parts
    this.#copy = copy
    this.#meta = meta
  }

  /** Validates a new or changed definition. Returns the record to store, or `stored` itself if nothing changes. */
  async recordOf(group: Named, input: unknown, stored: GroupRecord | null): Promise<GroupRecord> {
    const before = stored ?? this.inheritedBy(group)
    const definition = parseGroupDefinition(group.tenant, group.name, input, before)
    if (stored !== null) checkSameFilter(definition, stored)
    for (const { gate, problem } of gatesOfSettings(definition)) await this.#meta.requireGate(gate, problem)
    const [excess] = await this.excessOf(definition, before)
    if (excess !== undefined) throw invalidOptions('group', [excess])
    if (stored === null) {
      const id = randomName(this.#parts.random, ID_LENGTH)
      const createdMs = Math.floor(this.#parts.clock.now())
      return { id, version: 1, createdMs, state: 'starting', declaredBy: [], wasConfigured: false, ...definition }
    }
    return changedTo({ ...stored, ...definition }, stored)
  }

  /**
   * A limit is only ever raised, because the tenant's may have been lowered since the group was created. The policy
   * `oldest` stays if the tenant has it, because that is no longer a default and so was set.
   */
  override withCurrentDefaults(record: GroupRecord, fields: readonly string[]): GroupRecord {
    const inherited = this.inheritedBy(record)
    const next = { ...record }
    for (const limit of ['messagesMax', 'bytesMax'] as const)
      if (fields.includes(limit) && toQueueLimit(inherited[limit]) > record[limit]) next[limit] = inherited[limit]
    if (fields.includes('dropPolicy') && this.#parts.settings.of(record.tenant).groupQueueDropPolicy !== 'oldest')
      next.dropPolicy = inherited.dropPolicy
    return changedTo(next, record)
  }

  protected override warningAfterLifting(
    { messagesMax, bytesMax }: GroupRecord,
    changed: readonly string[],
  ): string | null {
    if (!changed.includes('dropPolicy') || (messagesMax === 0 && bytesMax === 0)) return null
    return 'Group now refuses publishers at its limit: to drop its oldest jobs as before, run `flockmq groups update NAME --drop-policy oldest`'
  }

  protected quotaFor(record: GroupRecord): number {
    return this.#parts.settings.of(record.tenant).declaredGroupsMax
  }

  apply(first: GroupRecord): Promise<GroupRecord | null> {
    let record = first
    return this.retrying(keyOf(first), async () => {
      const { id, version, state } = record
      if (state === 'collecting') return record
      await this.#purgePredecessors(record)
      // The queue may know a higher version from an earlier group with this name. Only a current record may adopt it.
      const versionMin = await this.declare(record)
      const latest = await this.change<GroupRecord | null>(keyOf(record), (stored) => {
        if (stored?.id !== id || stored.version !== version || stored.state !== 'starting') return stored
        return versionMin === null ? { ...stored, state: 'collecting' } : { ...stored, version: versionMin }
      })
      if (latest?.id !== id) return null
      record = latest
      return RETRY
    })
  }

  /** Makes the queue and its route match a record. If the queue refuses, returns the lowest version that it accepts. */
  async declare(record: GroupRecord): Promise<number | null> {
    const { inbox, dist } = this.#parts
    const group = groupKeyOf(record)
    const response = await inbox.declared.declare(group, record, record.version)
    if (response.type === 'outdated') return response.versionMin
    await dist.change({ op: 'add', ...groupRoute(group, response.incarnation) })
    return null
  }

  protected async deleteData(tombstone: GroupRecord): Promise<void> {
    const { inbox, dist, settings } = this.#parts
    const group = groupKeyOf(tombstone)
    const { groupQueueMessagesMax, groupQueueBytesMax, groupQueueDropPolicy, queueQos0 } = settings.of(group.tenant)
    const limits = {
      messagesMax: toQueueLimit(groupQueueMessagesMax),
      bytesMax: toQueueLimit(groupQueueBytesMax),
      dropPolicy: toDropPolicy(groupQueueDropPolicy),
      queueQos0,
      filtersMax: 0,
    }
    const response = await inbox.declared.undeclare(group, tombstone.version + 1, limits)
    if (response === null) return
    const { incarnation, endedIncarnation } = response
    await dist.change({
      op: incarnation === null ? 'remove' : 'add',
      ...groupRoute(group, incarnation ?? endedIncarnation),
    })
  }

  /** Finishes the deletion of earlier groups with this name, which would otherwise delete the new one's messages. */
  async #purgePredecessors(record: GroupRecord): Promise<void> {
    if (!(await this.#meta.catchUp()))
      throw new BrokerError('UNAVAILABLE', "This node's copy of the cluster metadata is behind")
    for (const tombstone of [...this.#copy.tombstones.values()]) {
      if (keyOf(tombstone) === keyOf(record)) await this.purge(tombstone)
    }
  }

  inheritedBy({ tenant, name }: Named): InheritedSettings {
    const settings = this.#parts.settings.of(tenant)
    // Until a record can say "no limit", it gets the former defaults, which the gate then lifts.
    const unset = this.#copy.liftsLimits ? { messagesMax: 0, bytesMax: 0 } : FORMER_DEFAULTS
    return {
      messagesMax: settings.groupQueueMessagesMax || unset.messagesMax,
      bytesMax: settings.groupQueueBytesMax || unset.bytesMax,
      dropPolicy: 'refuse',
      orderKey: orderKeyOf(orderOf({ group: name, ordered: false }, settings)),
      requireAcks: settings.groupRequireAcks && settings.maximumQos > 0,
    }
  }

  /** Returns the limits under which the queue would drop a part of its backlog. */
  async excessOf(next: GroupDefinition, before: InheritedSettings): Promise<Excess[]> {
    const excess: Excess[] = []
    if (next.dropPolicy !== 'oldest') return excess
    for (const unit of ['messages', 'bytes'] as const) {
      const key = `${unit}Max` as const
      if (next[key] === 0 || (before.dropPolicy === 'oldest' && next[key] >= toQueueLimit(before[key]))) continue
      const queue = await this.#parts.inbox.queues.report({ tenant: next.tenant, inbox: groupInbox(groupKeyOf(next)) })
      if (queue === null) break
      const dead = unit === 'messages' ? queue.deadLetters : (queue.deadLetterBytes ?? 0)
      const size = queue[unit] + (queue.hasJobRules ? 0 : dead)
      if (size <= next[key]) continue
      const problem = `${next[key]} would drop a part of the ${size} ${unit} that are stored; give a higher limit, or drain or purge the queue first`
      excess.push({ key, problem })
    }
    return excess
  }
}

/** Returns `next` as a new version, or `stored` itself if they are equal. */
function changedTo(next: GroupRecord, stored: GroupRecord): GroupRecord {
  return isDeepStrictEqual(stored, next) ? stored : { ...next, version: stored.version + 1, state: 'starting' }
}

/** Returns the feature gates that a group's options need, each with the problem while it is closed. */
export function gatesOfSettings(settings: Pick<GroupDefinition, 'messagesMax' | 'bytesMax'>) {
  const needs: { gate: Gate; problem: string }[] = []
  if (settings.messagesMax === 0 || settings.bytesMax === 0)
    needs.push({ gate: 'lifted-limits', problem: 'A group cannot be without a limit yet' })
  return needs
}

/** The filter is a part of the queue's name, so another one would leave the messages behind. */
export function checkSameFilter({ filter }: { filter: string }, stored: GroupRecord): void {
  if (filter === stored.filter) return
  const problem = `cannot be changed from ${quoted(stored.filter)} to ${quoted(filter)}; create a group with another name, and delete this one once it is empty`
  throw invalidOptions('group', [{ key: 'filter', problem }])
}
