import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { afterAll, describe, expect, test, vi } from 'vitest'
import { parse } from 'yaml'
import { readToken } from '../../../src/command/target.ts'
import { exampleFile, inspectConfig, jsonSchema, printConfig } from '../../../src/config/index.ts'
import { apiTokens } from '../../../src/runtime/api-tokens.ts'

const directory = mkdtempSync(join(tmpdir(), 'flockmq-config-input-'))
afterAll(() => rmSync(directory, { recursive: true }))

const SECRET = 'hush-0123456789-0123456789-0123456789'

interface Input {
  yaml?: string | Buffer
  set?: string[]
  env?: Record<string, string>
  only?: string[]
}

function write(name: string, content: string | Buffer): string {
  writeFileSync(join(directory, name), content)
  return join(directory, name)
}

function inspect({ yaml, set = [], env = {}, only }: Input) {
  const file = yaml === undefined ? null : write('my.yml', yaml)
  const machine = { hostName: 'box', memoryBytes: 4e9, cores: 4 }
  const result = inspectConfig({ file, settings: set, environment: { HOME: '/home/me', ...env }, machine, only })
  return { ...result, problems: result.problems.map((line) => line.replaceAll(`${directory}/my.yml`, 'my.yml')) }
}

function valueAt(key: string, input: Input): unknown {
  const { config, problems } = inspect(input)
  expect(problems).toEqual([])
  return key.split('.').reduce<unknown>((value, name) => (value as Record<string, unknown>)[name], config)
}

describe('references', () => {
  test.each<[string, Record<string, string>, string, unknown]>([
    [`api: { token: \${T} }`, { T: SECRET }, 'api.token', SECRET],
    [`api:\n  port: \${P:-9000}`, {}, 'api.port', 9000],
    [`api:\n  port: \${P:-9000}`, { P: '' }, 'api.port', 9000],
    [`api:\n  port: \${P:-\${Q}}`, { Q: '9001' }, 'api.port', 9001],
    [`api:\n  port: \${P:-}`, {}, 'api.port', 8091],
    [`mqtt: { sys: { enabled: "\${ON}" } }`, { ON: 'yes' }, 'mqtt.sys.enabled', true],
    [`cluster:\n  seeds: \${S}`, { S: 'a:1, b:2' }, 'cluster.seeds', ['a:1', 'b:2']],
    [`cluster:\n  seeds: \${S}`, { S: '' }, 'cluster.seeds', []],
    [`cluster:\n  seeds: [\${A}:1, \${B:-b:2}, \${C:-}]`, { A: 'a' }, 'cluster.seeds', ['a:1', 'b:2']],
    [`node:\n  name: \${N}`, { N: 'x", zone: {a} #b' }, 'node.name', 'x", zone: {a} #b'],
    [`node:\n  name: \${N}`, { N: `\${HOME}$&` }, 'node.name', `\${HOME}$&`],
    [`node:\n  name: \${N}`, { N: '007' }, 'node.name', '007'],
    [`node: { name: 'a$\${N}$\${' }`, {}, 'node.name', `a\${N}\${`],
    ['node:\n  name: $SYS/$share/$7$101$$x', { SYS: 'no' }, 'node.name', '$SYS/$share/$7$101$$x'],
    [`# \${UNSET}\nnode:\n  name: \${FLOCKMQ_MINE}`, { FLOCKMQ_MINE: 'a' }, 'node.name', 'a'],
    [`api:\n  token: \${UNSET}`, { FLOCKMQ_API_TOKEN: `a\${b}$\${` }, 'api.token', `a\${b}$\${`],
    ['', { FLOCKMQ_API_TOKEN: `\${T}`, T: SECRET }, 'api.token', SECRET],
    ['', { FLOCKMQ_NODE_DATA: `\${HOME}/a` }, 'node.data', '/home/me/a'],
  ])('%j with %j', (yaml, env, key, value) => {
    expect(valueAt(key, { yaml, env })).toEqual(value)
  })

  test.each<[string, Record<string, string>, string]>([
    [`token: \${T}`, {}, 'api.token (my.yml:2): the environment variable T is not set'],
    [`token: \${toString}`, {}, 'the environment variable toString is not set'],
    [`token: \${T}`, { T: '' }, 'the environment variable T is empty'],
    [`token: \${T:?ask the vault}`, {}, 'T is not set; ask the vault'],
    [`token: \${T}`, { T: 'hush\nport: 1' }, 'it holds a line break'],
    [`token: \${hush`, {}, 'has no closing brace'],
    [`token: \${env:hush}`, {}, 'invalid reference'],
    [`port: \${P}`, { P: 'x' }, '"x" (from P) is not allowed'],
    [`tokens: { \${N}: {} }`, { N: 'a' }, 'only in values'],
  ])('%j with %j fails with one cause', (line, env, problem) => {
    const { problems } = inspect({ yaml: `api:\n  ${line}\n  host: 0.0.0.0`, env })
    expect(problems).toEqual([expect.stringContaining(problem)])
    expect(problems[0]).not.toContain('hush')
  })

  test('a command that only talks to a node needs only its own variables', () => {
    const yaml = `node: { data: \${D} }\ncluster: { host: 0.0.0.0, secretFile: /nowhere/secret }`
    expect(valueAt('node.data', { yaml, env: { D: '/d' }, only: ['node.data'] })).toBe('/d')
    expect(inspect({ yaml, only: ['node.data'] }).problems).toEqual([expect.stringContaining('D is not set')])
  })
})

describe('~', () => {
  test.each([
    'node.data',
    'api.tls.cert',
    'api.tls.key',
    'rpc.tls.cert',
    'rpc.tls.key',
    'rpc.tls.ca',
    'mqtt.listeners.tcp.path',
    'mqtt.listeners.tcp.tls.cert',
    'mqtt.listeners.tcp.tls.key',
    'mqtt.listeners.tcp.tls.ca',
    'plugins.auth',
    'plugins.authFile.path',
    'plugins.authFile.acl',
    'plugins.authJwt.keyFile',
    'plugins.events',
    'plugins.settings',
    'plugins.subBrokers',
  ])('is expanded in %s', (key) => {
    expect(String(valueAt(key, { set: [`${key}=~/a`], only: [] }))).toBe('/home/me/a')
  })

  test('only at the start of a path', () => {
    expect(valueAt('node.name', { set: ['node.name=~/a'] })).toBe('~/a')
    expect(valueAt('node.data', { set: ['node.data=a/~/b'] })).toBe('a/~/b')
    expect(inspect({ set: ['node.data=~bob/a'] }).problems).toEqual([expect.stringContaining('~user is not supported')])
  })

  test('data that an earlier release stored under a literal ~ stays in use', () => {
    mkdirSync(join(directory, '~/flock'), { recursive: true })
    write('~/flock/flockmq.json', '{}')
    const cwd = vi.spyOn(process, 'cwd').mockReturnValue(directory)
    const { config, warnings } = inspect({ set: ['node.data=~/flock'] })
    cwd.mockRestore()
    expect(config.node.data).toBe(join(directory, '~/flock'))
    expect(warnings).toEqual([expect.stringContaining('move it to "/home/me/flock"')])
  })
})

describe('secrets', () => {
  test.each<[string, unknown]>([
    ['api.token', SECRET],
    ['api.tokens.ci.token', SECRET],
    ['metrics.influx.token', SECRET],
    ['plugins.authJwt.secret', SECRET],
    ['cluster.secret', [SECRET]],
    ['plugins.authHttp.headers', [SECRET]],
    ['plugins.sinks.hook.headers', [SECRET]],
  ])('%s comes from a file, and is not printed', (key, value) => {
    const variable = `FLOCKMQ_${key.replaceAll('.', '_').toUpperCase()}_FILE`
    const input = { env: { [variable]: write('secret', `\uFEFF${SECRET}\r\n`) }, only: [''] }
    expect(valueAt(key, input)).toEqual(value)
    expect(printConfig(inspect(input), 'json')).not.toContain('hush')
  })

  test('a list has one item per line, and the later source wins', () => {
    const file = write('ring', 'new,1\n\nold\n')
    const yaml = 'cluster: { secret: a }\napi: { tokenFile: /nowhere/token }'
    const { config, problems } = inspect({ yaml, set: [`cluster.secretFile=${file}`, 'api.token=b'] })
    expect([problems, config.cluster.secret, config.api.token]).toEqual([[], ['new,1', 'old'], 'b'])
  })

  const [OLD, NEW] = ['0123456789abcdef0123', 'q83vEjRWeJ+rze8/EjRWeA==']
  const [commas, lines] = [write('commas', `${OLD}, ${NEW}\n`), write('ring-lines', `${OLD}\r\n${NEW}\r\n`)]

  test.each<Input>([
    { env: { FLOCKMQ_CLUSTER_SECRET: `${OLD},${NEW}` } },
    { env: { FLOCKMQ_CLUSTER_SECRET: `${OLD}\n${NEW}\n` } },
    { env: { FLOCKMQ_CLUSTER_SECRET: `${OLD},\n${NEW}\n` } },
    { yaml: `cluster: { secret: [ "${OLD},${NEW}" ] }` },
    { yaml: `cluster:\n  secret: |\n    ${OLD}\n    ${NEW}\n` },
    ...[commas, lines, write('brackets', `["${OLD}", "${NEW}"]`)].flatMap((file) => [
      { env: { FLOCKMQ_CLUSTER_SECRET_FILE: file } },
      { yaml: `cluster: { secret: "\${file:${file}}" }` },
      { yaml: `cluster: { secret: [ "\${file:${file}}" ] }` },
    ]),
  ])('several cluster secrets mean the same from every source (%#)', (input) => {
    const { config, problems, warnings } = inspect(input)
    expect([config.cluster.secret, problems, warnings]).toEqual([[OLD, NEW], [], []])
  })

  test.each(['correct,horse,battery,staple', `${OLD}!,${NEW}`, `${OLD} ${NEW}`, `${OLD},`])(
    '%s stays one secret, with a warning',
    (text) => {
      const file = write('phrase', text)
      const { config, warnings } = inspect({ set: [`cluster.secretFile=${file}`, `api.tokenFile=${file}`] })
      expect([config.cluster.secret, apiTokens(config).map(({ token }) => token)]).toEqual([[text], [text]])
      expect(warnings).toEqual(Array(2).fill(expect.stringContaining('is read as one secret')))
      expect(warnings.join()).not.toContain(text)
    },
  )

  test('each of several API tokens is accepted and must be unique, and a command sends the first', () => {
    const { config, problems } = inspect({ set: [`api.tokenFile=${commas}`, `api.tokens.viewer.token=${NEW}`] })
    const admins = apiTokens(config).filter(({ role }) => role === 'admin')
    expect(admins.map(({ token }) => token)).toEqual([OLD, NEW, `${OLD}, ${NEW}`])
    expect(problems).toEqual([expect.stringContaining('is the same as api.token')])
    expect(readToken(commas)).toBe(OLD)
  })

  test.each<[string, Input, string]>([
    ['both keys', { set: ['api.token=hush', `api.tokenFile=${write('one', 'hush')}`] }, 'api.token is set too'],
    ['a missing file', { set: ['api.tokenFile=/run/none/a'] }, '"/run/none/a": there is no such file'],
    ['the secret as a path', { set: ['api.tokenFile=hush'] }, 'cannot read the file: there is no such file'],
    ['a directory', { set: [`api.tokenFile=${directory}`] }, 'it is a directory'],
    ['an empty file', { set: [`api.tokenFile=${write('empty', '\n')}`] }, 'is empty'],
    ['two lines', { set: [`api.tokenFile=${write('two', 'hush\nhush')}`] }, 'the file has 2 lines'],
    ['binary data', { set: [`api.tokenFile=${write('raw', Buffer.from([0x81, 0x82]))}`] }, 'is not UTF-8 text'],
    ['a large file', { set: [`api.tokenFile=${write('large', 'hush'.repeat(20_000))}`] }, 'larger than 65536 bytes'],
    ['a missing space', { yaml: 'api: { token:hush }' }, 'with a space after the colon'],
    ['a colon in --set', { set: ['api.token:hush'] }, '--set api.token: must be KEY=VALUE'],
    ['an alias', { yaml: 'api:\n  token: *hush' }, '* starts an alias'],
    ['an anchor', { yaml: 'api:\n  token: &hush' }, '& starts an anchor'],
    ['a tag', { yaml: 'api:\n  token: !env hush' }, 'tags (!name) are not supported'],
    ['a block header', { yaml: 'api:\n  token: |hush' }, 'not valid YAML'],
    ['a key as text', { yaml: 'api: { tls: { key: "-----BEGIN hush" } }' }, 'not PEM text'],
    ['a wrong URL', { set: ['metrics.influx.url=htp://a:hush@db/write?p=hush'] }, 'is not allowed'],
    ['a broken URL', { set: ['metrics.influx.url=http://a:hush/@db'] }, 'is not a valid URL'],
  ])('%s is an error that does not show the secret', (_what, input, problem) => {
    const { problems } = inspect(input)
    expect(problems).toEqual([expect.stringContaining(problem)])
    expect(problems[0]).not.toContain('hush')
  })

  test.each([
    ['http://a:hush@db:8086/write?db=x&p=hush', 'http://********@db:8086/write?db=********&p=********'],
    ['http://db/write?p=hush@hush&aHVzaA==', 'http://db/write?p=********&********'],
    ['https://chat/services/T1/hush0123456789abcdefghij', 'https://chat/services/T1/********'],
    ['https://id/.well-known/openid-configuration/keys', 'https://id/.well-known/openid-configuration/keys'],
    [`\${file:${write('url', 'https://db/hush\n')}}`, '********'],
  ])('config print shows %s as %s', (url, shown) => {
    const printed = printConfig(inspect({ set: [`metrics.influx.url=${url}`] }), 'yaml')
    expect(parse(printed).metrics.influx.url).toBe(shown)
  })
})

describe('files as editors save them', () => {
  const yaml = 'node:\n  name: é\napi:\n  port: 1\n'
  test.each([
    ['a byte order mark', Buffer.from(`\uFEFF${yaml}`)],
    ['CRLF', Buffer.from(yaml.replaceAll('\n', '\r\n'))],
    ['UTF-16LE', Buffer.from(`\uFEFF${yaml}`, 'utf16le')],
    ['UTF-16BE', Buffer.from(`\uFEFF${yaml}`, 'utf16le').swap16()],
    ['a Latin-1 comment', Buffer.concat([Buffer.from('# é\n', 'latin1'), Buffer.from(yaml)])],
  ])('%s', (_what, bytes) => {
    expect([valueAt('node.name', { yaml: bytes }), valueAt('api.port', { yaml: bytes })]).toEqual(['é', 1])
  })

  test.each([
    [Buffer.from(yaml, 'latin1'), 'my.yml:2: not valid YAML: the text is not valid UTF-8'],
    [Buffer.from(yaml, 'utf16le').swap16(), 'it has zero bytes, so it is not UTF-8 text'],
    ['node: {}\n\uFEFFapi: {}', 'my.yml:2: not valid YAML: invisible character U+FEFF'],
    ['node:\n  name: “a”', 'my.yml:2: not valid YAML: typographic quotes'],
    ['node:\n  name: a\u200B', 'invisible character U+200B'],
    ['node:\n  name: a\n\tzone: b', 'my.yml:3: not valid YAML: tabs'],
    ['api.port: 1', 'nested mappings, without dots'],
    ['listener 1884\npersistence true\n', 'looks like a mosquitto configuration'],
    ['[broker]\nport = 1', 'not valid YAML'],
    ['mqtt: { listeners: { s: { type: tls, key: k } } }', 'did you mean mqtt.listeners.s.tls.key?'],
    ['mqtt: { listeners: { s: { tls: { port: 1 } } } }', 'did you mean mqtt.listeners.s.port?'],
    ['mqtt: { listeners: { tcp: { host: "localhost:1884" } } }', 'write host: localhost and port: 1884'],
    ['api: { host: "http://localhost" }', 'api.host: "http://localhost" is a URL'],
    ['cluster: { host: "*" }', 'cluster.host: "*" is not an IP address or a host name'],
  ])('%j is refused with its cause', (text, problem) => {
    expect(inspect({ yaml: text }).problems).toEqual([expect.stringContaining(problem)])
  })

  test('an invalid value does not hide the rules of other sections', () => {
    const { problems } = inspect({ set: ['log.level=loud', 'api.host=0.0.0.0'] })
    expect(problems.map((line) => line.split(/[ :]/)[0])).toEqual(['log.level', 'api.host'])
  })

  test('the JSON Schema accepts the spellings that the loader accepts', () => {
    const text = `
log: { level: WARN }
api: { port: "\${PORT:-1}", tokenFile: ${write('token', SECRET)} }
node: { roles: [MQTT, dist], stopSecondsMax: 1m30s }
mqtt: { sys: { enabled: yes }, limits: { packetBytesMax: 1Mi, connectionsMax: 100k } }`
    const validate = new Ajv2020({ strict: false }).compile(jsonSchema())
    expect([inspect({ yaml: text }).problems, validate(parse(text))]).toEqual([[], true])
    expect(validate({ log: { level: 'loud' } })).toBe(false)
  })
})

describe('warnings', () => {
  const tls = ['type=tls', 'tls.cert=c', 'tls.key=k'].map((setting) => `mqtt.listeners.s.${setting}`)
  const http = ['plugins.auth=HTTP', 'plugins.authHttp.url=http://a']
  test.each<[string[], string | null]>([
    [['plugins.authFile.path=u.yml'], 'plugins.authFile: has no effect without plugins.auth: file'],
    [['plugins.authFile.path=u.yml', 'plugins.auth=File'], null],
    [[...http, 'plugins.authJwt.issuer=a'], 'plugins.authJwt: has no effect'],
    [[...http, 'plugins.authNone.beyondLoopback=on'], 'plugins.authNone: has no effect'],
    [[...http, 'plugins.authHttp.rememberSeconds=1h'], 'without plugins.authHttp.whenDown: remember'],
    [[...http, 'plugins.authHttp.deniedSeconds=9'], 'without plugins.authHttp.checkUrl'],
    [['plugins.sinks.a.type=log', 'plugins.sinks.a.url=http://a'], 'plugins.sinks.a.url: has no effect'],
    [['mqtt.listeners.tls.port=1'], 'mqtt.listeners.tls: is plain TCP without TLS, despite its name'],
    [['mqtt.listeners.tcp.port=8883'], 'despite port 8883'],
    [['mqtt.listeners.ws.port=8084'], null],
    [[...http, 'mqtt.listeners.ws.port=8084', 'mqtt.listeners.ws.host=0.0.0.0'], 'despite port 8084'],
    [['mqtt.listeners.tcp.port=8883', 'mqtt.listeners.tcp.proxyProtocol=on'], null],
    [['mqtt.listeners.insecure.port=1'], null],
    [['mqtt.listeners.websocket.port=1'], 'does not accept WebSocket'],
    [['mqtt.listeners.tcp.origins=https://a'], 'mqtt.listeners.tcp.origins: has no effect'],
    [['mqtt.listeners.tcp.enabled=no', 'mqtt.listeners.ws.enabled=no'], 'none is enabled'],
    [tls, null],
    [[...tls, 'mqtt.listeners.s.tls.ca=a'], 'clients without a certificate are accepted'],
    [['mqtt.limits.handshakesMax=1'], 'without a listener of type tls or wss'],
    [['node.roles=dist', 'mqtt.listeners.tcp.port=1'], 'node.roles does not include mqtt'],
    [['mqtt.flapping.banSeconds=1'], 'without mqtt.flapping.enabled'],
    [['mqtt.sys.periodSeconds=1'], 'without mqtt.sys.enabled'],
    [['metrics.influx.token=a'], 'without metrics.influx.url'],
    [['store.engine=lmdb', 'store.cacheBytes=1G'], 'store.cacheBytes: has no effect'],
    [[`cluster.secret=${SECRET}`, 'cluster.insecure=yes'], 'cluster.insecure: has no effect'],
    [['tenants.a.packetBytesMax=2M'], "tenants.a.packetBytesMax: has no effect above the node's"],
    [['mqtt.limits.packetBytesMax=2M'], 'raise tenants.default.packetBytesMax too'],
    [['mqtt.limits.packetBytesMax=2M', 'tenants.a.packetBytesMax=2M'], null],
    [['mqtt.limits.packetBytesMax=64k'], null],
    [['tenants.default.retainEnabled=no', 'tenants.a.retainTopicsMax=1'], 'with retainEnabled: false'],
    [['tenants.default.publishRatePolicy=disconnect'], 'without publishesPerSecondMax'],
    [['tenants.default.publishRatePolicy=disconnect', 'tenants.a.publishesPerSecondMax=1'], null],
    [['api.token=hush'], 'api.token: is shorter than 16 characters'],
    [['api.tokens.a.token=hush'], 'api.tokens.a.token: is shorter'],
    [[`cluster.secret=${SECRET},hush`], 'cluster.secret: is shorter'],
    [['api.token=$A_LONG_VARIABLE_NAME'], '$NAME is not expanded'],
    [['node.data=$HOME/a'], '$NAME is not expanded'],
    [['tenants.default.sessionExpirySecondsMax=1.095d'], 'has a decimal point: for thousands, write 1095d'],
    [['streams.s.filters=site/*/state'], 'streams.s.filters: "site/*/state" has a level that is not a wildcard'],
    [['connectors.c.type=http', 'connectors.c.url=http://127.0.0.1/', 'connectors.c.out.0.filter=a,b'], 'not a list'],
  ])('%j', (set, warning) => {
    const { problems, warnings } = inspect({ set })
    expect(problems).toEqual([])
    expect(warnings).toEqual(warning === null ? [] : [expect.stringContaining(warning)])
    expect(warnings.join()).not.toContain('hush')
  })

  test('text that YAML reads as a different number', () => {
    expect(inspect({ yaml: 'cluster: { name: 1.10 }' }).warnings).toEqual([expect.stringContaining('put it in quotes')])
  })

  test('writing out every default causes none', () => {
    expect(inspect({ yaml: exampleFile().replaceAll(/^(\s*)#(\w+:)/gm, '$1$2') }).warnings).toEqual([])
    expect(inspect({ yaml: printConfig(inspect({}), 'yaml') }).warnings).toEqual([])
  })
})

test.each([
  ['0.0.0.0', 'fd00::1', '::'],
  ['0.0.0.0', '[fd00::1]:7000', '::'],
  ['0.0.0.0', '10.0.0.1', '0.0.0.0'],
  ['0.0.0.0', '::ffff:10.0.0.1', '0.0.0.0'],
  ['::', 'fd00::1', '0.0.0.0'],
])('with cluster.host %s and cluster.advertise %s, a listener on 0.0.0.0 uses %s', (host, advertise, expected) => {
  const set = [`cluster.host=${host}`, `cluster.advertise=${advertise}`, 'mqtt.listeners.tcp.host=0.0.0.0']
  const { mqtt, api } = inspect({ set }).config
  expect([mqtt.listeners.tcp!.host, api.host]).toEqual([expected, '127.0.0.1'])
})

test.each(['17947', '0.0.0.0:17947', 'host:port', 'h'.repeat(129)])('rpc.advertise=%s is refused', (address) => {
  expect(inspect({ set: [`rpc.advertise=${address}`] }).problems.join()).toMatch(/rpc\.advertise.*host:port/)
})
