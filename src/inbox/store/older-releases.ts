/**
 * Callers build a command as this release understands it. During an upgrade, `downgrade` then takes out what a replica of
 * an older release could not read. Do not pass it a command that copies stored fields, as a division does: this node may
 * see their gate open later than the replicas did.
 */

import type { Gate } from '../../cluster/feature-gates.ts'
import type { InboxLimits, PublishDigests } from '../contract.ts'
import type { InsertCommand } from '../queue/store/types.ts'
import type { AttachCommand } from '../sessions/store/types.ts'
import type { Keyed } from './command.ts'
import type { Command } from './tables.ts'

export interface OpenGates {
  isOpen(gate: Gate): boolean
}

/** Changes the command in place. */
export function downgrade(command: Command | (Keyed & Omit<AttachCommand, 'nodeIncarnation'>), gates: OpenGates): void {
  // A definition with `requireAcks` or without a pause was stored after its gate had opened.
  const { extension } = command
  if (extension && !extension.requireAcks && !extension.skipsPause && !gates.isOpen('job-rules'))
    delete command.extension
  switch (command.type) {
    case 'attach':
      command.limits = storableLimits(command.limits, gates)
      if (!gates.isOpen('will-listener')) delete command.will?.listener
      if (!gates.isOpen('will-sender')) delete command.will?.sender
      if (!gates.isOpen('session-owners')) delete command.ownsClientId
      return
    case 'detach':
      if (!gates.isOpen('publisher-queues')) delete command.extension
      return
    case 'subscribe':
      if (!gates.isOpen('publisher-queues'))
        command.subscriptions = command.subscriptions.map(({ retainHandling: _, ...rest }) => rest)
      return
    case 'trim':
      if (!gates.isOpen('delivery-windows')) delete command.lag
      return
    case 'join':
      command.limits = storableLimits(command.limits, gates)
      if (!gates.isOpen('offline-members')) delete command.extension
      if (gates.isOpen('queue-upkeep')) return
      delete command.evicts
      delete command.isConnected
      return
    case 'member-decline':
      if (!gates.isOpen('offline-members')) delete command.extension
      return
    case 'member-fail':
      if (!gates.isOpen('aside-jobs')) delete command.extension?.stepsAside
      return
    case 'member-timeout':
      if (!gates.isOpen('key-handover')) Object.assign(command, { type: 'member-close' })
  }
}

/** Like {@link downgrade}, for the hot path. `limitsAtMs` is newer than all these fields, so it shows that their gates are open. */
export function downgradeInsert(command: InsertCommand, gates: OpenGates): void {
  if (command.limitsAtMs !== undefined) return
  if (!gates.isOpen('recent-publishers')) delete command.dedup?.keepsRecent
  if (!gates.isOpen('queue-admin')) command.countsDrops = undefined
  if (!gates.isOpen('queue-limits')) delete command.allowance
}

/** Chooses the command for a QoS 2 PUBLISH. The older ones store no digest, so they take any message for a retransmission. */
export function receiveForm(digests: PublishDigests | number, dup: boolean, gates: OpenGates) {
  const digest = formerOf(digests)
  if (!gates.isOpen('publish-digests'))
    return dup ? ({ type: 'again', digest } as const) : ({ type: 'receive' } as const)
  if (typeof digests === 'number' || !gates.isOpen('publisher-queues'))
    return { type: 'receive-digest', digest, dup } as const
  return { type: 'receive-digest', digest, dup, extension: { soundDigest: digests.sound } } as const
}

/** Returns the digest that goes into the fixed layout of a command. */
export function formerOf(digests: PublishDigests | number): number {
  return typeof digests === 'number' ? digests : digests.former
}

/** False if one of a feed's commands has no older form, so that the feed must do without it. */
export function canPropose(command: Command, gates: OpenGates): boolean {
  if (command.type === 'member-decline') return gates.isOpen(command.isTooLarge ? 'key-handover' : 'group-selection')
  return (command.type !== 'begin-pause' && command.type !== 'end-pause') || gates.isOpen('job-rules')
}

export function storableLimits(limits: InboxLimits, gates: OpenGates): InboxLimits {
  return limits.dropPolicy !== 'refuse' || gates.isOpen('queue-limits') ? limits : { ...limits, dropPolicy: 'newest' }
}
