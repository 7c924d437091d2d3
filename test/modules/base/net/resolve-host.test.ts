import { afterAll, expect, test, vi } from 'vitest'
import { resolveHost } from '../../../../src/base/net/resolve-host.ts'
import { until } from '../../../support/wait.ts'

/** The calls of the system's resolver that have not ended. Each holds one of its two threads. */
const held = vi.hoisted(() => [] as { name: string; end(address: string | null): void }[])

// The files of a worker share their modules, so the mocks must reach fresh ones and must not outlast this file.
vi.hoisted(() => vi.resetModules())
afterAll(() => {
  vi.doUnmock('node:dns/promises')
  vi.doUnmock('../../../../src/base/io/bounded-read.ts')
  vi.resetModules()
})

vi.mock('node:dns/promises', () => ({
  lookup: (name: string) =>
    new Promise((resolve, reject) => {
      const end = (address: string | null) => {
        held.splice(held.indexOf(call), 1)
        if (address === null) reject(Object.assign(new Error('no response'), { code: 'EAI_AGAIN' }))
        else resolve([{ address }])
      }
      const call = { name, end }
      held.push(call)
    }),
}))
vi.mock('../../../../src/base/io/bounded-read.ts', () => ({
  readRegularFile: async () =>
    Buffer.from('127.0.0.1\tlocalhost\r\n::1 localhost ip6\n127.0.0.5 db Auth # healthy.test\n#127.0.0.6 auth\n'),
}))

const holding = (...names: string[]) => until(() => expect(held.map(({ name }) => name)).toEqual(names))
const outcomeOf = (name: string) => resolveHost(name).catch(({ code }) => code)

test('addresses and the names of the hosts file need no thread', async () => {
  expect(await resolveHost('::1')).toEqual(['::1'])
  expect(await resolveHost('localhost')).toEqual(['127.0.0.1', '::1'])
  expect(await resolveHost('AUTH')).toEqual(['127.0.0.5'])
  expect(held).toEqual([])
})

test('names without a response hold one thread, however often they are retried, until they have one', async () => {
  const silent = ['a.test', 'b.test']
  const first = Promise.all([...silent, ...silent].map(outcomeOf))
  await holding(...silent)
  for (const call of [...held]) call.end(null)
  expect(await first).toEqual(Array(4).fill('EAI_AGAIN'))

  const retried = Promise.all([...silent, ...silent].map(outcomeOf))
  await holding('a.test')
  const healthy = resolveHost('healthy.test')
  await holding('a.test', 'healthy.test')
  held[1]!.end('127.0.0.7')
  expect(await healthy).toEqual(['127.0.0.7'])
  for (const name of silent) {
    await holding(name)
    held[0]!.end('127.0.0.8')
  }
  expect(await retried).toEqual(Array(4).fill(['127.0.0.8']))

  const recovered = Promise.all(silent.map(outcomeOf))
  await holding(...silent)
  for (const call of [...held]) call.end('127.0.0.9')
  expect(await recovered).toEqual([['127.0.0.9'], ['127.0.0.9']])
})
