import { expect, test, vi } from 'vitest'
import { BoundClientIds } from '../../../src/auth/builtin/bound-client-ids.ts'
import { encodeUser } from '../../../src/auth/builtin/records.ts'
import { MemoryRecords } from '../../support/memory-records.ts'

const user = (name: string, clientId: string | null) =>
  encodeUser({ tenant: 'acme', name, passwordHash: null, roles: [], disabled: false, clientId, createdMs: 0 })

async function scene(users: number) {
  const records = new MemoryRecords()
  for (let at = 0; at < users; at += 500) {
    await records.write(Array.from({ length: 500 }, (_, i) => user(`user-${at + i}`, `id-${at + i}`)))
  }
  const turns: (() => void)[] = []
  const after = (_ms: number, run: () => void) => {
    turns.push(run)
    return () => turns.splice(0)
  }
  return { records, turns, ids: new BoundClientIds(records, { after, monotonic: () => 0 }) }
}

test('an id is reserved in its tenant while any user is bound to it', async () => {
  const { records, ids } = await scene(0)
  const reserved = () => ['a', 'b', 'same'].filter((id) => ids.isReserved('acme', id))
  await records.write([user('blue', 'a'), user('grün', 'a'), user('same', 'same'), user('b', null)])
  expect(reserved()).toEqual(['a', 'same'])
  expect(ids.isReserved('other', 'a')).toBe(false)
  await records.write([user('blue', 'b'), user('same', null)])
  expect(reserved()).toEqual(['a', 'b'])
  await records.write([{ ...user('grün', null), value: null }])
  expect(reserved()).toEqual(['b'])
})

test('many users are read in turns, with the changes meanwhile, and a lookup then reads one record', async () => {
  const { records, turns, ids } = await scene(3_000)
  expect(ids.isComplete).toBe(false)
  await records.write([user('user-0', 'moved')])
  while (turns.length > 0) turns.shift()!()
  expect(ids.isComplete).toBe(true)
  const all = ['moved', ...Array.from({ length: 3_000 }, (_, i) => `id-${i}`)]
  expect(all.filter((id) => !ids.isReserved('acme', id))).toEqual(['id-0'])
  const get = vi.spyOn(records, 'get')
  expect(ids.isReserved('acme', 'free')).toBe(false)
  expect(get).toHaveBeenCalledTimes(1)
})
