import { expect, test } from 'vitest'
import type { Gate } from '../../../src/cluster/feature-gates.ts'
import { canPropose, downgrade, downgradeInsert } from '../../../src/inbox/store/older-releases.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'

const limits = { dropPolicy: 'refuse' }
const attach = { type: 'attach', limits, will: { listener: 'l', sender: 'u' }, ownsClientId: true }
const insert = { type: 'insert', dedup: { keepsRecent: true }, countsDrops: true, allowance: 'reserve' }
const join = { type: 'join', limits, evicts: true, isConnected: true }

function withClosed(closed: Gate | null, given: object): Command {
  const command = structuredClone(given) as Command
  const gates = { isOpen: (gate: Gate) => gate !== closed }
  if (command.type === 'insert') downgradeInsert(command, gates)
  else downgrade(command, gates)
  return command
}

test.each<[Gate, object, object]>([
  ['queue-limits', attach, { limits: { dropPolicy: 'newest' } }],
  ['will-listener', attach, { will: { sender: 'u' } }],
  ['will-sender', attach, { will: { listener: 'l' } }],
  ['session-owners', attach, { ownsClientId: undefined }],
  ['delivery-windows', { type: 'trim', lag: { keepsUp: true } }, { lag: undefined }],
  ['queue-limits', join, { limits: { dropPolicy: 'newest' } }],
  ['queue-upkeep', join, { evicts: undefined, isConnected: undefined }],
  ['key-handover', { type: 'member-timeout' }, { type: 'member-close' }],
  ['job-rules', { type: 'member-timeout', extension: { staysConnected: true } }, { extension: undefined }],
  ['job-rules', { type: 'member-trim', extension: { sentAtQos0: 1 } }, { extension: undefined }],
  ['job-rules', { type: 'discard', extension: { resetsRestore: true } }, { extension: undefined }],
  ['job-rules', { type: 'declare', extension: { requireAcks: false } }, { extension: undefined }],
  ['job-rules', { type: 'declare', extension: { requireAcks: true } }, {}],
  [
    'aside-jobs',
    { type: 'member-fail', extension: { checksPause: true, stepsAside: true } },
    { extension: { checksPause: true } },
  ],
  ['publisher-queues', { type: 'detach', extension: { ageMs: 1, overtakenAfter: 0 } }, { extension: undefined }],
  ['offline-members', { ...join, extension: { remembersEvicted: true } }, { extension: undefined }],
  ['offline-members', { type: 'member-decline', extension: { keepsDeclined: true } }, { extension: undefined }],
  ['recent-publishers', insert, { dedup: {} }],
  ['queue-admin', insert, { countsDrops: undefined }],
  ['queue-limits', insert, { allowance: undefined }],
])('a closed gate %s takes only its own fields out of a command (%#)', (gate, command, changed) => {
  expect(withClosed(null, command)).toEqual(command)
  expect(withClosed(gate, command)).toEqual({ ...command, ...changed })
})

test.each<[Gate, object]>([
  ['group-selection', { type: 'member-decline' }],
  ['key-handover', { type: 'member-decline', isTooLarge: true }],
  ['job-rules', { type: 'begin-pause' }],
  ['job-rules', { type: 'end-pause' }],
])('a feed needs the gate %s for %j', (needed, command) => {
  expect(canPropose(command as Command, { isOpen: (gate) => gate === needed })).toBe(true)
  expect(canPropose(command as Command, { isOpen: (gate) => gate !== needed })).toBe(false)
})
