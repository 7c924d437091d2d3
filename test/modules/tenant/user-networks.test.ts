import { expect, test } from 'vitest'
import { parseUsersFile } from '../../../src/auth/users-file.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { RoleAdmin } from '../../../src/features/users/role-admin.ts'
import { UserAdmin } from '../../../src/features/users/user-admin.ts'
import { type LimitsGate, newerQueueLimits } from '../../../src/features/users/user-input.ts'
import type { RecordStore } from '../../../src/kv/client/record-store.ts'
import { isInNetworks, parseNetworks } from '../../../src/tenant/user-networks.ts'

const parse = (raw: unknown) => parseNetworks(raw, (problem) => new Error(problem))

test('networks are stored in canonical form', () => {
  expect(parse('10.0.0.0/8, ::ffff:10.0.0.0/104 FD00:0::/8,192.0.2.1/32,unix')).toEqual([
    '10.0.0.0/8',
    'fd00::/8',
    '192.0.2.1',
    'unix',
  ])
})

test.each([
  [[], 'must be 1 to 64'],
  [' , ', 'must be 1 to 64'],
  [true, 'must be 1 to 64'],
  [Array(65).fill('::1'), 'must be 1 to 64'],
  [[10], 'not "10"'],
  ['example.org', 'not "example.org"'],
  ['010.0.0.1', 'not "010.0.0.1"'],
  ['10.0.0.0/33', 'not "10.0.0.0/33"'],
  ['10.1.2.3/3', 'has host bits set; write 0.0.0.0/3'],
])('the networks %j are refused', (raw, problem) => {
  expect(() => parse(raw)).toThrow(problem)
})

test('nothing stores a limit while its gate is closed', async () => {
  const requireLimitsGate: LimitsGate = async (inputs) => {
    if (inputs.some(({ limits }) => newerQueueLimits(limits).length > 0)) throw new Error('closed')
  }
  const records = { sync: async () => {} } as RecordStore
  const users = new UserAdmin({ records, clock: systemClock, active: true, requireLimitsGate })
  const input = { name: 'a', limits: { queueBytesMax: 0 } }
  await expect(users.create('acme', input)).rejects.toThrow('closed')
  await expect(users.update('acme', input)).rejects.toThrow('closed')
  await expect(users.import('acme', [input], { onConflict: 'update', dryRun: false })).rejects.toThrow('closed')
  await expect(new RoleAdmin(records, requireLimitsGate).set({ tenant: 'acme', ...input })).rejects.toThrow('closed')
})

test('a users file refuses an empty key', () => {
  expect(() => parseUsersFile('users:\n  - name: a\n    limits:\n      networks:\n', 'users.yml')).toThrow('is empty')
})

test.each([
  ['10.0.0.0/9', '10.127.255.255', true],
  ['10.0.0.0/9', '10.128.0.0', false],
  ['10.0.0.0/9', '::ffff:a00:1', true],
  ['fe80::/10', 'fe80::1%eth0', true],
  ['::/0', '10.0.0.1', false],
  ['0.0.0.0/0', '::1', false],
  ['0.0.0.0/0 ::/0 unix', '', false],
  ['unix', 'unix:/run/proxy.sock', false],
])('%s contains %j: %s', (networks, address, expected) => {
  expect(isInNetworks(parse(networks), address)).toBe(expected)
})
