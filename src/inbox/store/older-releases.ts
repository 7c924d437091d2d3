/**
 * Callers build a command as this release understands it. During an upgrade, `downgrade` then takes out what a replica of
 * the previous release could not read.
 */

import type { Gate } from '../../cluster/feature-gates.ts'
import type { Command } from './tables.ts'

export interface OpenGates {
  isOpen(gate: Gate): boolean
}

/** Changes the command in place. */
export function downgrade(command: Command, gates: OpenGates): void {
  if ((command.type === 'join' || command.type === 'member-decline') && !gates.isOpen('offline-members'))
    delete command.extension
}
