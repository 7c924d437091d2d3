import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { type Acl, AclIndex, type ClientAcl } from '../../../src/auth/acl.ts'
import type { AclSubject } from '../../../src/auth/acl-template.ts'
import { TopicTemplate } from '../../../src/auth/acl-template.ts'
import { parseAclFile } from '../../../src/auth/users-file.ts'
import { isValidTopicFilter, topicMatches } from '../../../src/domain/topic.ts'

const ALICE: AclSubject = { tenant: 'acme', user: 'alice', clientId: 'c1' }

function compile(rules: readonly string[], subject: Partial<AclSubject> = {}, byDefault = 'deny'): ClientAcl {
  const text = ['acl:', `  default: ${byDefault}`, '  rules:', ...rules.map((rule) => `    - {${rule}}`)].join('\n')
  return new AclIndex(
    parseAclFile(rules.length === 0 ? `acl: {default: ${byDefault}}` : text, 'acl.yml') as Acl,
  ).compile({
    ...ALICE,
    ...subject,
  }).acl
}

test('placeholders grant nothing and deny any name once they expand to more than 16 Mi characters', () => {
  const rules = [
    'allow: publish, topics: "first/%c"',
    `allow: publish, topics: "${'%c'.repeat(30_000)}"`,
    'allow: publish, topics: "last/%c"',
    'deny: publish, topics: "open/%c"',
    'allow: publish, topics: "open/#"',
  ]
  const verdicts = (clientId: string) => {
    const acl = compile(rules, { clientId })
    return [`first/${clientId}`, `last/${clientId}`, 'open/other'].map((topic) => acl.publish(topic))
  }
  expect(verdicts('c1')).toEqual([true, true, true])
  expect(verdicts('c'.repeat(60_000))).toEqual([true, false, false])
})

describe('publishing', () => {
  test('the first matching rule wins, whether it is a literal or a pattern', () => {
    const rules = [
      'deny: publish, topics: a/secret',
      'allow: publish, topics: [a/+, a/b/c]',
      'deny: both, topics: a/b/#',
      'allow: both, topics: a/b/d',
    ]
    const acl = compile(rules)
    expect(acl.publish('a/secret')).toBe(false)
    expect(acl.publish('a/x')).toBe(true)
    expect(acl.publish('a/b')).toBe(true)
    expect(acl.publish('a/b/c')).toBe(true)
    expect(acl.publish('a/b/d')).toBe(false)
    expect(acl.publish('z')).toBe(false)
    expect(compile(rules, {}, 'allow').publish('z')).toBe(true)
  })

  test('publish and subscribe rules are independent', () => {
    const acl = compile(['allow: publish, topics: p', 'allow: subscribe, topics: s', 'allow: both, topics: b'])
    expect([acl.publish('p'), acl.publish('s'), acl.publish('b')]).toEqual([true, false, true])
    expect([acl.subscribe('p'), acl.subscribe('s'), acl.subscribe('b')]).toEqual([false, true, true])
    expect([acl.receive('p'), acl.receive('s'), acl.receive('b')]).toEqual([false, true, true])
  })

  test('a wildcard allows no topic that begins with $, but denies them', () => {
    const acl = compile(['allow: both, topics: ["#", "+/x"]'], {}, 'deny')
    expect([acl.publish('$SYS/x'), acl.subscribe('$SYS/#'), acl.subscribe('#')]).toEqual([false, false, true])
    const closed = compile(['deny: both, topics: "#"'], {}, 'allow')
    expect([closed.publish('$SYS/x'), closed.subscribe('$SYS/#'), closed.receive('$a')]).toEqual([false, false, false])
    const onlyFirst = compile(['deny: both, topics: "+/x"'], {}, 'allow')
    expect([onlyFirst.publish('$SYS/x'), onlyFirst.subscribe('$SYS/+')]).toEqual([false, false])
    expect([onlyFirst.publish('$SYS/y'), onlyFirst.subscribe('$SYS/y')]).toEqual([true, true])
  })
})

describe('the clients that a rule applies to', () => {
  test.each([
    ['user: alice', {}, true],
    ['user: bob', {}, false],
    ['user: [bob, alice]', {}, true],
    ['user: "al*"', {}, true],
    ['user: "*"', { user: '' }, true],
    ['user: alice', { user: '' }, false],
    ['tenant: acme', {}, true],
    ['tenant: other', {}, false],
    ['client: "c*"', {}, true],
    ['client: "d*"', {}, false],
    ['user: alice, tenant: acme, client: c1', {}, true],
    ['user: alice, tenant: acme, client: c2', {}, false],
    ['user: 7', { user: '7' }, true],
  ])('%s for %j: %s', (whom, subject, expected) => {
    expect(compile([`allow: publish, ${whom}, topics: t`], subject).publish('t')).toBe(expected)
  })

  test('rules for one user keep their order among rules for all users', () => {
    const rules = ['allow: publish, user: alice, topics: t', 'deny: publish, topics: "#"', 'allow: publish, topics: u']
    expect(compile(rules).publish('t')).toBe(true)
    expect(compile(rules).publish('u')).toBe(false)
    const patterns = ['allow: both, user: alice, topics: t/#', 'deny: both, topics: "#"']
    expect([compile(patterns).publish('t/x'), compile(patterns).subscribe('t/+')]).toEqual([true, true])
    const reversed = ['deny: publish, topics: "#"', 'allow: publish, user: alice, topics: t']
    expect(compile(reversed).publish('t')).toBe(false)
  })

  test('clients of one user share a compiled ACL unless it depends on the client id', () => {
    const shared = (rule: string) =>
      new AclIndex(parseAclFile(`acl: {rules: [{${rule}}]}`, 'acl.yml') as Acl).compile(ALICE).shared
    expect(shared('allow: both, topics: "a/%u/%t"')).toBe(true)
    expect(shared('allow: both, topics: "a/%c"')).toBe(false)
    expect(shared('allow: both, client: "c*", topics: a')).toBe(false)
    expect(shared('allow: both, client: "d*", topics: a')).toBe(false)
    expect(shared('allow: both, user: bob, topics: "a/%c"')).toBe(true)
  })
})

describe('placeholders in patterns', () => {
  test('are substituted, also within a level', () => {
    const acl = compile(['allow: publish, topics: ["d/%c/#", "u-%u/%t", "100%%/%%c"]'])
    expect(acl.publish('d/c1/x')).toBe(true)
    expect(acl.publish('d/c2/x')).toBe(false)
    expect(acl.publish('u-alice/acme')).toBe(true)
    expect(acl.publish('100%/%c')).toBe(true)
  })

  test('a substituted name is not expanded again', () => {
    const acl = compile(['allow: publish, topics: "d/%c"'], { clientId: '%u' })
    expect(acl.publish('d/%u')).toBe(true)
    expect(acl.publish('d/alice')).toBe(false)
  })

  test.each(['+', '#', 'a/b', '/', 'a+', 'x#', '', '$SYS', '$share', 'a\0'])(
    'client id %j neither widens an allow rule nor narrows a deny rule',
    (clientId) => {
      const allowing = compile(['allow: both, topics: ["d/%c/#", "%c/#", "x-%c"]'], { clientId })
      for (const topic of ['d/c1/x', 'd/a/b', 'd/b', 'c1', '$SYS/x', 'a/b', 'x-', 'x-c', `d/${clientId}/x`]) {
        expect(allowing.publish(topic)).toBe(false)
      }
      for (const filter of ['#', 'd/#', 'd/+/#', '+/#', '$SYS/#']) expect(allowing.subscribe(filter)).toBe(false)
      const denying = compile(['deny: both, topics: "d/%c/#"', 'deny: both, topics: "x/y-%c"'], { clientId }, 'allow')
      for (const topic of ['d/c1/x', 'd/a', 'd/a/b', 'x/y-z', 'x/other']) expect(denying.publish(topic)).toBe(false)
      expect(denying.publish('e')).toBe(true)
    },
  )

  test.each([
    ['a/%x', 'contains "%x"'],
    ['a/%', 'contains "%"'],
    ['a#', 'not a valid topic filter'],
    ['a/#/b', 'not a valid topic filter'],
    ['%c#', 'not a valid topic filter'],
    ['+%c', 'not a valid topic filter'],
    ['', 'not a valid topic filter'],
    ['$share/g/a', 'shared subscription'],
  ])('pattern %j is refused', (text, problem) => expect(TopicTemplate.parse(text)).toContain(problem))
})

describe('subscribing', () => {
  const acl = compile([
    'deny: subscribe, topics: devices/9/state',
    'allow: subscribe, topics: ["devices/+/state", "jobs/#"]',
  ])
  test.each([
    ['devices/7/state', true],
    ['devices/9/state', false],
    ['jobs', true],
    ['jobs/#', true],
    ['jobs/+/x', true],
    ['devices/+/state', false], // would match devices/9/state
    ['devices/#', false],
    ['#', false],
    ['+/#', false],
    ['$share/g/jobs/+', true],
    ['$oshare/g/jobs/#', true],
    ['$share/g/devices/9/state', false],
    ['$share/g/#', false],
    ['$share/g', false],
    ['$share//jobs/#', false],
    ['$share/g/$share/h/jobs/#', false],
  ])('%s: %s', (filter, expected) => expect(acl.subscribe(filter)).toBe(expected))

  test('with default allow, only filters that overlap a denied pattern are refused', () => {
    const open = compile(['deny: subscribe, topics: ["secret/#", "a/+/b"]'], {}, 'allow')
    for (const filter of ['x/#', 'a/+', 'a/x/c', '$SYS/#']) expect(open.subscribe(filter)).toBe(true)
    for (const filter of ['#', '+', 'secret', 'a/#', 'a/x/+', '+/+/b']) expect(open.subscribe(filter)).toBe(false)
  })

  test('denying $SYS topics does not block #, which does not match them', () => {
    expect(compile(['deny: both, topics: "$SYS/#"', 'allow: both, topics: "#"']).subscribe('#')).toBe(true)
  })
})

describe('random rules', () => {
  const level = fc.constantFrom('a', 'b', '+', '+', '#', '$s', '%c')
  const filters = fc
    .array(level, { minLength: 1, maxLength: 3 })
    .map((levels) => levels.join('/'))
    .filter((filter) => isValidTopicFilter(filter.replaceAll('%c', 'x')))
  const rules = fc.array(
    fc.record({
      effect: fc.constantFrom('allow' as const, 'deny' as const),
      action: fc.constantFrom('publish' as const, 'subscribe' as const, 'both' as const),
      topics: fc.array(filters, { minLength: 1, maxLength: 3 }),
    }),
    { maxLength: 5 },
  )
  const topics = fc
    .array(fc.constantFrom('a', 'b', 'c1', '$s', 'z'), { minLength: 1, maxLength: 4 })
    .map((levels) => levels.join('/'))
  const clients = fc.constantFrom('c1', 'a', '+', '#', 'a/b', '$s')
  const build = (given: { effect: 'allow' | 'deny'; action: 'publish' | 'subscribe' | 'both'; topics: string[] }[]) =>
    given.map((rule) => ({
      ...rule,
      users: null,
      tenants: null,
      clients: null,
      topics: rule.topics.map((text) => TopicTemplate.parse(text) as TopicTemplate),
    }))

  test('an allowed subscription matches no denied topic', async () => {
    await fc.assert(
      fc.property(
        rules,
        filters.filter((filter) => !filter.includes('%')),
        fc.array(topics, { minLength: 20, maxLength: 20 }),
        fc.boolean(),
        clients,
        (given, filter, names, open, clientId) => {
          const index = new AclIndex({ byDefault: open ? 'allow' : 'deny', rules: build(given) })
          const { acl } = index.compile({ ...ALICE, clientId })
          if (!acl.subscribe(filter)) return
          for (const topic of names) if (topicMatches(filter, topic)) expect(acl.receive(topic)).toBe(true)
        },
      ),
      { numRuns: 3_000 },
    )
  })

  test('one topic is decided by the first rule that matches it', async () => {
    await fc.assert(
      fc.property(rules, topics, fc.boolean(), (given, topic, open) => {
        const { acl } = new AclIndex({ byDefault: open ? 'allow' : 'deny', rules: build(given) }).compile(ALICE)
        const plain = given.find(
          (rule) => rule.action !== 'subscribe' && rule.topics.some((text) => reaches(rule.effect, text, topic)),
        )
        expect(acl.publish(topic)).toBe(plain === undefined ? open : plain.effect === 'allow')
      }),
      { numRuns: 3_000 },
    )
  })

  /** The reference implementation. A deny pattern that begins with a wildcard treats `$` like any other character. */
  function reaches(effect: string, text: string, topic: string): boolean {
    const filter = text.replaceAll('%c', 'c1')
    return topicMatches(filter, effect === 'deny' && /^[+#]/.test(filter) ? topic.replace(/^\$/, '_') : topic)
  }
})
