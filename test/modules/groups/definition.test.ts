import { expect, test } from 'vitest'
import { loadConfig } from '../../../src/config/index.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { parseGroupDefinition } from '../../../src/groups/definition.ts'
import { GROUP_KIND } from '../../../src/groups/records.ts'

const INHERITED = {
  messagesMax: 7,
  bytesMax: 65_536,
  dropPolicy: 'refuse',
  orderKey: 'topic',
  requireAcks: true,
} as const
const parse = (input: unknown, name = 'jobs') => parseGroupDefinition('a' as TenantId, name, input, INHERITED)

test('omitted settings come from the tenant or the defaults, and values may have units', () => {
  const stated = { tenant: 'a', name: 'jobs', filter: 'j/#', ackTimeoutSeconds: 300, window: 32, attemptsMax: 5 }
  expect(parse({ filter: 'j/#', ackTimeoutSeconds: '5m' })).toEqual({ ...INHERITED, ...stated, deadLetterPause: true })
})

test.for<[unknown, string]>([
  [[], 'must be a mapping'],
  [{}, 'filter: is required'],
  [{ filter: 'a/#/b' }, 'not a valid topic filter'],
  [{ filter: 'a/#,b/#' }, 'a group has only one'],
  [{ filter: '$share/jobs/a' }, 'must not begin with $share'],
  [{ filter: 'a'.repeat(1_025) }, 'at most 1024 bytes'],
  [{ filter: 'a', window: 0 }, 'window: must be'],
  [{ filter: 'a', orderKey: 'level0' }, 'one of level1 to level99'],
  [{ filter: 'a', attempts: 3 }, '"attempts": unknown key'],
  [{ filter: 'a', tenant: 'b' }, 'the request is for tenant "a"'],
])('bad definition %# is refused', ([input, problem]) => {
  expect(() => parse(input)).toThrow(problem)
})

test.for(['', 'a/b', '+', '..', 'a'.repeat(129)])('bad name %# is refused', (name) => {
  expect(() => parse({ filter: 'a' }, name)).toThrow('is not a valid group name')
})

test('the configuration is checked in the same way', () => {
  const machine = { hostName: 'test', memoryBytes: 2 ** 32, cores: 1 }
  const load = (setting: string) => loadConfig({ file: null, settings: [setting], environment: {}, machine }).config
  expect(load('groups.jobs.filter=j/#').groups).toMatchObject({ jobs: { filter: 'j/#', window: 32, orderKey: null } })
  expect(() => load('groups.jobs.window=4')).toThrow('groups.jobs.filter: is required')
})

test('the stored format is frozen, and an incomplete record is unreadable', () => {
  const text =
    '{"name":"jobs","id":"x","version":2,"createdMs":3,"state":"collecting","declaredBy":["n1"],"wasConfigured":true,"tenant":"a","filter":"j/#","messagesMax":7,"bytesMax":65536,"dropPolicy":"refuse","orderKey":"level2","window":32,"ackTimeoutSeconds":0,"attemptsMax":5}'
  const decode = (json: string) => GROUP_KIND.decode(Buffer.from(json))
  expect(String(GROUP_KIND.encode(decode(text)!))).toBe(text)
  for (const damaged of ['', 'null', text.replace('"window":32,', ''), text.replace('refuse', 'other')])
    expect(decode(damaged)).toBeNull()
})

test('a stored or backed-up definition requires acknowledgements only if it says so', () => {
  const origin = {
    id: 'x',
    version: 1,
    createdMs: 1,
    state: 'collecting',
    declaredBy: [],
    wasConfigured: false,
  } as const
  for (const deadLetterPause of [true, false]) {
    const stored = GROUP_KIND.encode({ ...origin, ...parse({ filter: 'a', deadLetterPause }) })
    expect(String(stored).includes('deadLetterPause')).toBe(!deadLetterPause)
    expect(GROUP_KIND.decode(stored)).toMatchObject({ deadLetterPause })
  }
  for (const requireAcks of [true, false]) {
    const stored = GROUP_KIND.encode({ ...origin, ...parse({ filter: 'a', requireAcks }) })
    expect(String(stored).includes('requireAcks')).toBe(requireAcks)
    expect(GROUP_KIND.decode(stored)).toMatchObject({ requireAcks })
  }
})
