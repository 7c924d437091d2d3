import { expect, test } from 'vitest'
import type { Gate } from '../../src/cluster/feature-gates.ts'
import { downgrade } from '../../src/inbox/store/downgrade.ts'
import type { Command } from '../../src/inbox/store/tables.ts'

const limits = { dropPolicy: 'refuse' }
const attach = { type: 'attach', limits, will: { listener: 'l', sender: 'u' }, ownsClientId: true, reportsLag: true }
const join = { type: 'join', limits, evicts: true, isConnected: true }

function withClosed(closed: Gate | null, given: object): Command {
  const command = structuredClone(given) as Command
  downgrade(command, { isOpen: (gate) => gate !== closed })
  return command
}

test.each<[Gate, object, object]>([
  ['queue-limits', attach, { limits: { dropPolicy: 'newest' } }],
  ['will-listener', attach, { will: { sender: 'u' } }],
  ['will-sender', attach, { will: { listener: 'l' } }],
  ['session-owners', attach, { ownsClientId: undefined }],
  ['delivery-windows', attach, { reportsLag: undefined }],
  ['delivery-windows', { type: 'trim', lag: { keepsUp: true } }, { lag: undefined }],
  ['queue-limits', join, { limits: { dropPolicy: 'newest' } }],
  ['queue-upkeep', join, { evicts: undefined, isConnected: undefined }],
  ['key-handover', { type: 'member-timeout' }, { type: 'member-close' }],
  ['job-rules', { type: 'member-timeout', extension: { staysConnected: true } }, { extension: undefined }],
  ['job-rules', { type: 'member-trim', extension: { sentAtQos0: 1 } }, { extension: undefined }],
])('a closed gate %s takes only its own fields out of a command (%#)', (gate, command, changed) => {
  expect(withClosed(null, command)).toEqual(command)
  expect(withClosed(gate, command)).toEqual({ ...command, ...changed })
})
