import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, test } from 'vitest'
import { MASK } from '../../../src/base/text/redaction.ts'
import { inspectConfig, printConfig } from '../../../src/config/index.ts'
import { maskSecrets, parseDefinition, redactDefinition } from '../../../src/connectors/definition.ts'
import { decodeRecord, encodeRecord } from '../../../src/connectors/manager/records.ts'
import { checkFiles } from '../../../src/features/config/check-files.ts'

const out = [{ filter: 'a/#' }]
const HOOK = { type: 'http', url: 'http://127.0.0.1:1/in', out }
const BRIDGE = { type: 'mqtt', url: 'mqtt://127.0.0.1:1', username: 'u', password: 'hunter22', out }

describe('secrets in rules and URLs', () => {
  const rule = (name: string, headers?: string[]) => ({ filter: `${name}/#`, topic: name, headers })
  const lake = (...rules: object[]) => ({ type: 'kafka', brokers: ['127.0.0.1:1'], out: rules })
  const events = { types: ['client.*'], topic: 'e', headers: ['key: hush-e'] }
  const stored = parseDefinition({ ...lake(rule('a', ['key: hush-a']), rule('b', ['key: hush-b'])), events })
  const headersAfter = (...rules: object[]) =>
    parseDefinition(lake(...rules), stored).out.map((each) => 'headers' in each && each.headers.join())

  test('Kafka headers are masked in a definition and in an error', () => {
    expect(JSON.stringify(redactDefinition(stored))).not.toContain('hush')
    expect(maskSecrets(stored, 'hush-a, hush-e')).toBe(`${MASK}, ${MASK}`)
  })

  test('headers stay with their rule when rules are reordered, removed or edited', () => {
    expect(headersAfter(rule('b', [MASK]), rule('a'))).toEqual(['key: hush-b', 'key: hush-a'])
    expect(headersAfter(rule('c'), { ...rule('a', [MASK]), filter: 'x' })).toEqual(['', 'key: hush-a'])
    expect(headersAfter(rule('b', []))).toEqual([''])
    expect(() => headersAfter(rule('c', [MASK]))).toThrow('there is no stored secret')
  })

  test.each(['?db=hush&org=hush&bucket=hush', '?to=me@hush', '?hush==', '?hush', '?a=hush%2Fx'])(
    'the query %s is masked, and kept in an update',
    (query) => {
      const definition = parseDefinition({ ...HOOK, url: HOOK.url + query })
      const shown = redactDefinition(definition)
      expect(shown.url).toMatch(/^http:\/\/127.0.0.1:1\/\*{8}\?/)
      expect(shown.url + maskSecrets(definition, query)).not.toContain('hush')
      expect(parseDefinition(shown, definition)).toEqual(definition)
    },
  )
})

describe('a definition from the API', () => {
  test('gets its defaults, and accepts units', () => {
    expect(parseDefinition({ ...HOOK, type: 'HTTP', timeoutMs: '5s' })).toMatchObject({
      type: 'http',
      tenant: 'default',
      partitions: 1,
      timeoutMs: 5_000,
      backlog: { whenFull: 'backpressure' },
      out: [{ filter: 'a/#', qos: 1 }],
    })
  })

  test.each<[unknown, string]>([
    [[], 'must be a mapping'],
    [{ url: 'x' }, 'type: must be one of mqtt, kafka, http'],
    [{ type: 'constructor' }, 'type: must be one of'],
    [{ type: 'http', out }, 'url: is required'],
    [{ ...HOOK, brokers: [] }, 'brokers: unknown key'],
    [{ ...HOOK, partitions: 65 }, 'partitions: must be an integer from 1 to 64'],
    [{ ...HOOK, tenant: 'a/b' }, 'tenant: must be 1 to 64'],
    [{ ...HOOK, backlog: 5 }, 'backlog: must be a mapping'],
    [{ ...HOOK, out: 'a/#' }, 'out: must be a list'],
    [{ ...HOOK, out: Array(65).fill(out[0]) }, 'out: must be a list of at most 64'],
    [{ ...HOOK, out: [...out, {}] }, 'out.1.filter: is required'],
    [{ ...HOOK, out: [{ filter: 'a/#/b' }] }, 'out.0.filter: is not a valid topic filter'],
    [{ ...HOOK, out: [{ filter: '$share/g/a' }] }, 'out.0.filter: must not be a shared subscription'],
    [{ ...HOOK, out: [{ filter: 'a'.repeat(60_000) }] }, 'more than 49152'],
    [{ ...HOOK, retry: { delayMsMin: '1m' } }, 'retry.delayMsMax: must be at least'],
    [
      { ...BRIDGE, passwordFile: 'secret.txt' },
      'passwordFile: a value can be read from a file only in the configuration',
    ],
    [{ ...BRIDGE, password: MASK }, 'password: contains ********'],
  ])('is refused with the key and the cause: %#', (input, message) => {
    expect(() => parseDefinition(input)).toThrow(
      expect.objectContaining({ code: 'INVALID_ARGUMENT', message: expect.stringContaining(message) }),
    )
  })

  test('is not expanded', () => {
    const password = ['$', '{HOME}'].join('')
    expect(parseDefinition({ ...BRIDGE, password })).toMatchObject({ password })
  })
})

describe('secrets', () => {
  const hook = parseDefinition({
    ...HOOK,
    url: 'http://127.0.0.1:1/in?key=query-key',
    headers: ['Authorization: Bearer token-1', 'X-Key: token-2'],
  })
  const bridge = parseDefinition(BRIDGE)

  test('are masked in a definition and in an error', () => {
    expect(JSON.stringify([hook, bridge].map(redactDefinition))).not.toMatch(/hunter22|token-|query-key/)
    expect(maskSecrets(hook, 'bad token-1, token-2 or query-key')).toBe(`bad ${MASK}, ${MASK} or ${MASK}`)
  })

  test.each([
    ['https://h/hooks/catch/12/abcde/', `https://h/${MASK}`, '/hooks/catch/12/abcde/'],
    ['http://u:p@h:81/hush?a=1', `http://${MASK}@h:81/${MASK}?a=${MASK}`, '/hush'],
    ['https://h/hush/{topic}', `https://h/${MASK}`, '/hush/'],
    ['https://h/webhook/id@hush/key', `https://h/${MASK}`, '/webhook/id@hush/key'],
  ])('include the path of %s', (url, shown, echoed) => {
    const stored = parseDefinition({ ...HOOK, url })
    expect(redactDefinition(stored).url).toBe(shown)
    expect(maskSecrets(stored, `Cannot POST ${echoed}`)).toBe(`Cannot POST ${MASK}`)
    expect(parseDefinition(redactDefinition(stored), stored)).toEqual(stored)
  })

  test('do not include a topic that looks like a URL', () => {
    const stored = parseDefinition({ ...HOOK, out: [{ filter: 'https://h/things/+' }, { filter: 'https://h/all/#' }] })
    expect(redactDefinition(stored).out).toEqual(stored.out)
    expect(parseDefinition(redactDefinition(stored), stored)).toEqual(stored)
  })

  test('survive an update that omits or masks them, and null removes them', () => {
    expect(parseDefinition(redactDefinition(hook), hook)).toEqual(hook)
    expect(parseDefinition({ ...BRIDGE, password: undefined }, bridge)).toEqual(bridge)
    expect(parseDefinition({ ...BRIDGE, password: null }, bridge)).toMatchObject({ password: null })
    expect(parseDefinition({ ...HOOK, headers: [MASK, 'X-Key: new'] }, hook)).toMatchObject({
      headers: ['Authorization: Bearer token-1', 'X-Key: new'],
    })
  })

  test('of headers are shown and matched by name', () => {
    const [first, second] = [`Authorization: ${MASK}`, `X-Key: ${MASK}`]
    const restored = (headers: string[], stored = hook) => parseDefinition({ ...HOOK, headers }, stored).headers
    expect(redactDefinition(hook).headers).toEqual([first, second])
    expect(restored([second])).toEqual(['X-Key: token-2'])
    expect(restored(['New: 1', `X-Key:${MASK}`, first])).toEqual([
      'New: 1',
      'X-Key: token-2',
      'Authorization: Bearer token-1',
    ])
    expect(restored([MASK, MASK])).toEqual(hook.headers)
    for (const headers of [[MASK], [MASK, 'New: 1'], [`Other: ${MASK}`], [`Authorization: Basic ${MASK}`]])
      expect(() => restored(headers), headers.join()).toThrow('headers: contains ********')
    const repeated = { ...hook, headers: ['a: 1', 'a: 2'] }
    expect(() => restored([`a: ${MASK}`], repeated)).toThrow('or more than one')
  })

  test.each([
    ['*@h/*?key=*&new=1', 'u:p@h/in/T0000000000000000000001?key=k&new=1'],
    ['*@h/v2/*?key=*&id=*', null],
    ['h/other?new=1&id=*&key=*', 'h/other?new=1&id=7&key=k'],
    ['*@h/', 'u:p@h/'],
    ['h/in?renamed=*', null],
    ['h/in/*/*', null],
    ['*@other/*?key=*&id=*', null],
    ['h.example/in?key=*', null],
    ['other\\@h/in?key=*', null],
  ])('of a URL are kept on the same server: %s', (given, kept) => {
    const stored = { ...hook, url: 'http://u:p@h/in/T0000000000000000000001?key=k&id=7' }
    const update = () =>
      parseDefinition({ ...HOOK, headers: null, url: `http://${given.replaceAll('*', MASK)}` }, stored).url
    if (kept === null) expect(update).toThrow('url: contains ********')
    else expect(update()).toBe(`http://${kept}`)
  })

  test('cannot be moved to another URL through its mask', () => {
    expect(() => parseDefinition({ ...HOOK, url: `http://127.0.0.1:2/in?key=${MASK}` }, hook)).toThrow('url: contains')
  })
})

describe('a stored record', () => {
  const head = '{"id":"abc","name":"hook","version":3,"paused":true,"applied":true,"declaredBy":["n1"],"definition":'
  const stored = (definition: object) => Buffer.from(`${head}${JSON.stringify(definition)}}`)

  test('keeps its format, and gets the defaults of newer options', () => {
    const definition = parseDefinition(HOOK)
    const record = decodeRecord(stored(HOOK))!
    expect(record).toEqual({
      id: 'abc',
      name: 'hook',
      version: 3,
      paused: true,
      tenant: 'default',
      state: 'applied',
      declaredBy: ['n1'],
      definition,
    })
    expect(Buffer.from(encodeRecord(record))).toEqual(stored({ ...definition, deadLetterPause: undefined }))
  })

  test('is not run if this release cannot read it', () => {
    expect([stored({ type: 'amqp' }), stored({ ...HOOK, newer: 1 }), Buffer.from('{')].map(decodeRecord)).toEqual([
      null,
      null,
      null,
    ])
  })
})

describe('the connectors section', () => {
  const folder = mkdtempSync(join(tmpdir(), 'flockmq-connectors-'))
  afterAll(() => rmSync(folder, { recursive: true }))
  const file = join(folder, 'my.yml')
  const load = (yaml: string, settings: string[] = [], environment: Record<string, string> = {}) => {
    writeFileSync(file, yaml)
    return inspectConfig({ file, settings, environment, machine: { hostName: 'box', memoryBytes: 2 ** 32, cores: 1 } })
  }
  const cloud = 'connectors:\n  cloud:\n    type: mqtt\n    url: mqtt://127.0.0.1:1\n    username: u\n'
  const rules = '    out: [{ filter: "a/#" }]\n'

  test('gives the same definition as the API, with references and secret files', () => {
    writeFileSync(join(folder, 'password'), 'hunter22\n')
    const yaml = `${cloud}    passwordFile: ${join(folder, 'password')}\n    out: [{ filter: \${FILTER} }]\n`
    const { problems, config } = load(yaml, [], { FILTER: 'a/#' })
    expect(problems).toEqual([])
    expect(config.connectors).toEqual({ cloud: parseDefinition(BRIDGE) })
  })

  test('can be written entirely with variables or --set, in any order', () => {
    const environment = {
      FLOCKMQ_CONNECTORS_HOOK_OUT_0_FILTER: 'a/#',
      FLOCKMQ_CONNECTORS_HOOK_TYPE: 'http',
      FLOCKMQ_CONNECTORS_HOOK_URL: HOOK.url,
    }
    const settings = ['out.0.filter=a/#', `url=${HOOK.url}`, 'type=http'].map((text) => `connectors.hook.${text}`)
    for (const { problems, config } of [load('', [], environment), load('', settings)]) {
      expect(problems).toEqual([])
      expect(config.connectors).toEqual({ hook: parseDefinition(HOOK) })
    }
  })

  test.each([
    [
      `${cloud}${rules}    pasword: x\n`,
      /^connectors.cloud.pasword \(.*my.yml:7\): unknown key; did you mean connectors.cloud.password/,
    ],
    [
      `${cloud}    out:\n      - { filter: a, qos: 7 }\n`,
      /^connectors.cloud.out.0.qos \(.*my.yml:7\): 7 is not allowed/,
    ],
    [`${cloud}    out: { filter: a }\n`, /^connectors.cloud.out .*must be a list/],
    [`${cloud}    out: [{ qos: 1 }]\n`, /^connectors.cloud.out.0.filter: is required/],
    ['connectors:\n  cloud: { url: x }\n', /^connectors.cloud.type: is required; must be one of mqtt, kafka, http/],
    ['connectors:\n  cloud: { type: amqp, url: x }\n', /^connectors.cloud.type .*must be one of mqtt, kafka, http/],
    [cloud.replace('cloud', 'my cloud') + rules, /^connectors.my cloud: the name is not allowed/],
  ])('names the key and the cause: %#', (yaml, problem) => {
    expect(load(yaml).problems).toEqual([expect.stringMatching(problem)])
  })

  test('is printed without secrets, in a form that can be loaded again', () => {
    const loaded = load(`${cloud}${rules}    password: hunter22\n`)
    for (const format of ['yaml', 'json'] as const) expect(printConfig(loaded, format)).not.toContain('hunter22')
    const again = load(printConfig(loaded, 'yaml'))
    expect(again.problems).toEqual([])
    expect(again.config.connectors).toEqual({ cloud: { ...loaded.config.connectors.cloud, password: MASK } })
  })

  test('has its TLS files checked by config check', async () => {
    const { config } = load(`${cloud}${rules}    tls: { ca: ${join(folder, 'missing.pem')} }\n`)
    expect(await checkFiles(config)).toEqual([expect.stringContaining('connectors.cloud: Cannot read tls.ca')])
  })
})
