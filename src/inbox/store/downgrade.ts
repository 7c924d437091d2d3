/**
 * Callers build a command as this release understands it. During an upgrade, `downgrade` then takes out what a replica of
 * an older release could not read.
 */

import type { Gate } from '../../cluster/feature-gates.ts'
import type { InboxLimits } from '../contract.ts'
import type { AttachCommand } from '../sessions/store/types.ts'
import type { Keyed } from './command.ts'
import type { Command } from './tables.ts'

export interface OpenGates {
  isOpen(gate: Gate): boolean
}

/** Changes the command in place. An `insert` does not come here: it gains its fields only if their gates are open. */
export function downgrade(command: Command | (Keyed & Omit<AttachCommand, 'nodeIncarnation'>), gates: OpenGates): void {
  if (command.extension !== undefined && !gates.isOpen('job-rules')) delete command.extension
  switch (command.type) {
    case 'attach':
      command.limits = storable(command.limits, gates)
      if (!gates.isOpen('will-listener')) delete command.will?.listener
      if (!gates.isOpen('will-sender')) delete command.will?.sender
      if (!gates.isOpen('session-owners')) delete command.ownsClientId
      if (!gates.isOpen('delivery-windows')) delete command.reportsLag
      return
    case 'trim':
      if (!gates.isOpen('delivery-windows')) delete command.lag
      return
    case 'join':
      command.limits = storable(command.limits, gates)
      if (gates.isOpen('queue-upkeep')) return
      delete command.evicts
      delete command.isConnected
      return
    case 'member-timeout':
      if (!gates.isOpen('key-handover')) Object.assign(command, { type: 'member-close' })
  }
}

function storable(limits: InboxLimits, gates: OpenGates): InboxLimits {
  return limits.dropPolicy !== 'refuse' || gates.isOpen('queue-limits') ? limits : { ...limits, dropPolicy: 'newest' }
}
