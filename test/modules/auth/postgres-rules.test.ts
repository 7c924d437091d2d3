import { describe, expect, test } from 'vitest'
import { ANY_ACCESS, readRules } from '../../../src/auth/postgres/acl-rows.ts'
import { ACCESS, RulePermissions } from '../../../src/auth/postgres/permissions.ts'
import { compileStatement } from '../../../src/auth/postgres/statement.ts'
import { loadConfig } from '../../../src/config/index.ts'

/** Writes `{name}` for a placeholder, which the linter would take for a mistyped template. */
const named = (text: string) => text.replaceAll('{', '${')

describe('queries', () => {
  test.each([
    ['SELECT a WHERE u = {username} OR c = {clientid} OR v = {username};', 'SELECT a WHERE u = $1 OR c = $2 OR v = $3'],
    [`SELECT a WHERE u = '{username}' AND c = "{clientid}"`, 'SELECT a WHERE u = $1 AND c = $2'],
    ['SELECT a WHERE rw = $2 AND u = $1 AND $2 > 0', 'SELECT a WHERE rw = $1 AND u = $2 AND $1 > 0'],
    [
      `SELECT '$2;--', $x$ $3 $x$, E'\\'$4' /* $5 */ WHERE $1 -- it's`,
      `SELECT '$2;--', $x$ $3 $x$, E'\\'$4'   WHERE $1  `,
    ],
  ])('%s', (query, text) => {
    expect(compileStatement(named(query), 7)).toMatchObject({ text: `SELECT * FROM (${text}) AS result LIMIT 7` })
  })

  const load = (...settings: string[]) =>
    loadConfig({
      file: null,
      settings: ['plugins.auth=postgres', ...settings.map((setting) => `plugins.authPostgres.${named(setting)}`)],
      environment: { TABLE: 'users', username: 'from the environment' },
      machine: { hostName: 'test', memoryBytes: 2 ** 32, cores: 1 },
    })

  test('the configuration expands variables in a query, but not its placeholders', () => {
    const { config } = load('url=postgres://u@127.0.0.1/d', 'loginQuery=SELECT h FROM {TABLE} WHERE u = {username}')
    expect(config.plugins.authPostgres.loginQuery).toBe(named('SELECT h FROM users WHERE u = {username}'))
  })

  test.each([
    ['noMatch=deny', 'url: is required'],
    ['url=postgres://127.0.0.1/d', 'url: must name a user'],
    ['loginQuery=SELECT h FROM t', 'loginQuery: must select the user'],
    ['loginQuery=SELECT {password}', 'unknown placeholder'],
    ['loginQuery=SELECT $1, $2', 'only aclQuery binds'],
    ['loginQuery=SELECT $1; SELECT 2', 'a single statement'],
    ['loginQuery=DELETE FROM t WHERE u = $1', 'a SELECT statement'],
    ['aclQuery=SELECT $3', 'aclQuery: has $3'],
    ["aclQuery=SELECT t WHERE u = '%u'", "has '%u'"],
    ["aclQuery=SELECT t WHERE u LIKE '{username}%'", 'inside a longer quoted text'],
  ])('the configuration check refuses %s', (setting, problem) => {
    expect(() => load(setting)).toThrow(problem)
  })
})

describe('rules', () => {
  function permissionsOf(lines: string[], { user = 'alice', clientId = 'c1', allowByDefault = false } = {}) {
    const rows = lines.map((line) => {
      const [permission, action, topic, qos, retain] = named(line).split('|')
      return { permission, action, topic, qos: qos || null, retain }
    })
    const rules = readRules([{ access: ANY_ACCESS, rows }], { tenant: 'acme', user, clientId }, [user])
    return new RulePermissions(rules, allowByDefault)
  }

  test('the first covering row decides, and a denied topic is withheld from a wider subscription', () => {
    const may = permissionsOf(['deny|all|a/secret', 'allow|all|a/#', 'deny|all|a/b'])
    expect(['a/secret', 'a/b', 'b'].map((topic) => may.publish(topic, 0, false))).toEqual([false, true, false])
    const filters = ['a/secret', 'a/#', '$share/g/a/+', '#']
    expect(filters.map((filter) => may.subscribe(filter, 0))).toEqual([false, true, true, false])
    expect([may.filtersDeliveries, may.receive('a/secret'), may.receive('a/b')]).toEqual([true, false, true])
    expect(permissionsOf(['allow|all|a/#', 'deny|publish|#']).filtersDeliveries).toBe(false)
  })

  test('a replay needs its inner filter, and only a row for $stream/ denies the stream', () => {
    const may = permissionsOf(['deny|subscribe|$stream/secret/#', 'allow|all|a/#', 'deny|all|#'])
    expect([may.replay('t', 'a/+', 1), may.replay('t', null, 1), may.replay('secret', 'a/+', 1)]).toEqual([
      true,
      true,
      false,
    ])
  })

  test('eq matches only the same filter', () => {
    const may = permissionsOf(['deny|subscribe|eq #', 'allow|all|eq a/+', 'allow|subscribe|b/#'])
    expect(['#', 'a/+', 'a/x', 'b/#'].map((filter) => may.subscribe(filter, 0))).toEqual([false, true, false, true])
    expect([may.publish('a/x', 0, false), may.receive('a/x'), may.receive('b/x')]).toEqual([false, true, true])
  })

  test('qos and retain select the requests that a row applies to', () => {
    const may = permissionsOf(['deny|publish|a||1', 'deny|subscribe|a|2', 'allow|all|a|1,2'])
    expect([may.publish('a', 1, true), may.publish('a', 1, false), may.publish('a', 0, false)]).toEqual([
      false,
      true,
      false,
    ])
    expect([may.subscribe('a', 2), may.subscribe('a', 1), may.receive('a')]).toEqual([false, true, true])
  })

  test('a row for a shared subscription applies only to its group', () => {
    const may = permissionsOf(['allow|all|$share/g/a'])
    expect(['$share/g/a', '$share/h/a', 'a'].map((filter) => may.subscribe(filter, 0))).toEqual([true, false, false])
    expect([may.receive('a', true), may.receive('a'), may.publish('a', 0, false)]).toEqual([true, false, false])
  })

  test('a topic that only one group may read reaches no wider subscription', () => {
    const may = permissionsOf(['allow|all|$share/g/a/secret', 'deny|all|a/secret', 'allow|all|a/#'])
    const filters = ['$share/g/a/secret', '$share/h/a/#', '$share/h/a/b', 'a/#']
    expect(filters.map((filter) => may.subscribe(filter, 0))).toEqual([true, false, true, true])
    expect([may.filtersDeliveries, may.receive('a/secret')]).toEqual([true, false])
  })

  test('a denial of all groups also covers $ topics', () => {
    const may = permissionsOf(['deny|subscribe|$share/#', 'allow|all|$presence/#'])
    expect(['$oshare/g/$presence/#', '$presence/#'].map((filter) => may.subscribe(filter, 0))).toEqual([false, true])
  })

  test('a replay reveals no topic that may be received, but not subscribed to', () => {
    const results = [
      { access: ACCESS.read, rows: [{ topic: 'a' }, { topic: 'b' }] },
      { access: ACCESS.subscribe, rows: [{ topic: 'a' }] },
    ]
    const may = new RulePermissions(readRules(results, { tenant: 'acme', user: 'u', clientId: 'c' }, []), false)
    expect([may.replay('t', null, 1), may.receive('a'), may.receive('b')]).toEqual([true, true, false])
  })

  test('noMatch: allow does not open $ topics', () => {
    const may = permissionsOf([], { allowByDefault: true })
    expect(['#', '$SYS/#', '$share/g/$SYS/#'].map((filter) => may.subscribe(filter, 0))).toEqual([true, false, false])
  })

  test('names are substituted as text', () => {
    const lines = ['allow|all|{tenant}/{username}/%c/100%']
    expect(permissionsOf(lines).publish('acme/alice/c1/100%', 0, false)).toBe(true)
    expect(permissionsOf(lines, { clientId: '%u' }).publish('acme/alice/alice/100%', 0, false)).toBe(false)
    expect(permissionsOf(lines, { clientId: '+' }).publish('acme/alice/c1/100%', 0, false)).toBe(false)
    expect(permissionsOf(['allow|all|a/+/b'], { user: '+' }).publish('a/bob/b', 0, false)).toBe(false)
  })

  test.each([
    ['maybe|all|a', 'the permission "maybe"'],
    ['deny|constructor|a', 'the action "constructor"'],
    ['deny|all|a/#/b', 'not a valid topic filter'],
    ['deny|all|{zone}', 'unknown placeholder'],
    ['deny|all|a|3', 'the qos "3"'],
    ['deny|all|a||2', 'the retain "2"'],
    [`deny|all|${'%c/'.repeat(20)}`, 'characters in total'],
  ])('the row %s is not skipped', (line, problem) => {
    expect(() => permissionsOf([line], { clientId: 'c'.repeat(60_000) })).toThrow(problem)
  })
})
