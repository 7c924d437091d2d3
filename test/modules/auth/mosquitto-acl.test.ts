import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { describe, expect, onTestFinished, test } from 'vitest'
import type { ClientAcl } from '../../../src/auth/acl.ts'
import type { AclSubject } from '../../../src/auth/acl-template.ts'
import { MosquittoAcl } from '../../../src/auth/mosquitto-acl.ts'
import { parseAclFile, parseUsersFile } from '../../../src/auth/users-file.ts'
import { fuzz } from '../../faults/fuzz/fuzz.ts'
import { target } from '../../faults/fuzz/targets/mosquitto-acl.ts'
import { canRunMosquitto, startMosquitto } from '../../support/mosquitto.ts'
import { rawConnect } from '../../support/raw-connect.ts'

function compile(text: string, subject: Partial<AclSubject> = {}): ClientAcl {
  const acl = parseAclFile(text, 'acl') as MosquittoAcl
  expect(acl).toBeInstanceOf(MosquittoAcl)
  return acl.compile({ tenant: 'default', user: 'alice', clientId: 'c', ...subject }).acl
}

test.each([
  ['user alice\ntopic', 'line 2: expected a topic filter'],
  ['user', 'line 1: expected a user name'],
  ['# rules\ntopic a b', 'line 2: expected read, write, readwrite or deny'],
  ['pattern read a/#/b', 'line 1: "a/#/b" is not a valid topic filter'],
  ['user alice\ntopic\tdeny\ta', 'line 2: expected "user", "topic" or "pattern", followed by a space'],
  ['user Ren\uFFFD', 'line 1: the text is not valid UTF-8'],
])('%j is refused with its cause', (text, problem) => {
  expect(() => parseAclFile(text, 'acl')).toThrow(problem)
})

test('an ACL file that is given as the users file is refused', () => {
  expect(() => parseUsersFile('# rules\nuser carol\ntopic a', 'users')).toThrow('line 2: this is a mosquitto ACL file')
})

test('a user line names one user of one tenant', () => {
  const text = 'user alice\ntopic a\nuser acme/alice\ntopic b\npattern own/%u'
  const allowed = (tenant: string) =>
    ['a', 'b', 'own/alice'].filter((topic) => compile(text, { tenant }).publish(topic))
  expect(['default', 'acme', 'other'].map(allowed)).toEqual([['a', 'own/alice'], ['b', 'own/alice'], ['own/alice']])
})

test('a client id cannot open the $ topics', () => {
  expect(compile('pattern read %c/#', { clientId: '$SYS' }).receive('$SYS/broker/uptime')).toBe(false)
  expect(compile('pattern read $SYS/%c/#', { clientId: 'broker' }).receive('$SYS/broker/uptime')).toBe(true)
})

test('a shared subscription is refused if all of it is denied', () => {
  const acl = compile('user alice\ntopic read a/b')
  expect(['x/#', '$share/g/x/#', '$share/g/a/#'].map((filter) => acl.subscribe(filter))).toEqual([true, false, true])
})

test('a damaged file gives rules or a clear error', async () => {
  const { accepted, rejected } = await fuzz(target, { seeds: 300 })
  expect(Math.min(accepted, rejected)).toBeGreaterThan(20)
})

describe.runIf(canRunMosquitto)('decisions equal those of mosquitto', () => {
  const TOPICS = [
    'a',
    'a/b',
    'a/b/c',
    'a/alice',
    'a/bob/c',
    'a/c1',
    'a/x/y',
    'a/%u',
    'a/',
    '/a',
    'b',
    'b/alice-c1',
  ].concat('b c', 'read', '$x/a', '$x/alice')
  const FILTERS = [
    '#',
    '+',
    '+/+',
    '+/#',
    'a/#',
    'a/+',
    'a/+/c',
    'b/#',
    '$x/#',
    ...TOPICS.slice(0, 3),
    'b c',
    'read',
    '/+',
  ]
  const PATTERNS = ['a/%u', 'a/%u/#', 'a/%c', 'a/%c/#', '+/%u', 'b/%u-%c', '$x/%u', 'a/%t']
  const CLIENTS = [
    { user: 'alice', clientId: 'c1' },
    { user: 'alice', clientId: '+' },
    { user: 'bob', clientId: 'x/y' },
    { user: 'b*', clientId: 'c2' },
    { user: 'two words', clientId: 'c3' },
    { user: '#', clientId: 'c4' },
    { user: 'unlisted', clientId: 'b' },
    { user: '', clientId: 'alice' },
  ]
  const rule = (keyword: string, filters: readonly string[]) =>
    fc
      .tuple(fc.constantFrom('read ', 'write ', 'readwrite  ', 'deny ', ''), fc.constantFrom(...filters))
      .filter(([access, filter]) => access !== '' || !filter.includes(' '))
      .map(([access, filter]) => `${keyword} ${access}${filter}`)
  const line = fc.oneof(
    { weight: 8, arbitrary: rule('topic', [...FILTERS, 'a/%u']) },
    { weight: 3, arbitrary: rule('pattern', [...PATTERNS, ...PATTERNS, ...FILTERS]) },
    { weight: 3, arbitrary: fc.constantFrom('alice', 'bob', 'b*', ' two words', '#').map((user) => `user ${user}`) },
    { weight: 1, arbitrary: fc.constantFrom('', '# topic #', '  topic read a \r') },
  )
  /** Set ACL_SEEDS for a longer run. */
  const seeds = Array.from({ length: Number(process.env.ACL_SEEDS ?? 6) }, (_, i) => i + 1)

  test.each(seeds)('for the random file of seed %i', async (seed) => {
    const lines = await fc.sample(fc.noBias(line), { seed, numRuns: 30 })
    const text = [...lines, 'user root', 'topic #', 'topic $x/#'].join('\n')
    const directory = mkdtempSync(join(tmpdir(), 'flockmq-acl-'))
    onTestFinished(() => rmSync(directory, { recursive: true }))
    writeFileSync(join(directory, 'acl'), text)
    const { port, stop } = await startMosquitto(directory, [`acl_file ${directory}/acl`])
    onTestFinished(stop)
    const root = await rawConnect(port, { clientId: 'root', username: 'root' })
    for (const { user, clientId } of CLIENTS) {
      const client = await rawConnect(port, { clientId, ...(user !== '' && { username: user }) })
      const publishes: string[] = []
      for (const topic of TOPICS) if ((await client.publish(topic, '', { qos: 1 })) < 0x80) publishes.push(topic)
      const grants = [(await client.subscribe('#')) === 0, (await client.subscribe('$x/#')) === 0]
      for (const topic of TOPICS) await root.publish(topic, '', { qos: 1 })
      const receives = (await client.drain()).map(({ topic }) => topic)
      client.drop()
      const acl = compile(text, { user, clientId })
      const decisions = {
        publishes: TOPICS.filter((topic) => acl.publish(topic)),
        grants: [acl.subscribe('#'), acl.subscribe('$x/#')],
        receives: TOPICS.filter((topic) => acl.receive(topic)),
      }
      expect(decisions, `user "${user}", client "${clientId}"\n${text}`).toEqual({ publishes, grants, receives })
    }
    root.drop()
  })
})
