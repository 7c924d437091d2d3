import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, expect, test } from 'vitest'
import { hashPasswordForMosquitto } from '../../../../src/auth/password.ts'
import { until } from '../../../support/wait.ts'
import { ANY_PORTS, endAll, runCli, spawnCli } from '../../cli/run-cli.ts'
import { Authority } from '../../mqtt/listener/harness.ts'

const home = mkdtempSync(join(tmpdir(), 'flockmq-config-check-'))
const authority = new Authority('Root')
const server = authority.issue('server', '/CN=broker')
const other = authority.issue('other', '/CN=other')
const TOKEN = 'hush-0123456789-0123456789'

afterEach(endAll)
afterAll(() => {
  authority.remove()
  rmSync(home, { recursive: true })
})

function write(name: string, content: string | Buffer): void {
  writeFileSync(join(home, name), content)
}

function check(yaml: string, ...flags: string[]) {
  write('check.yml', yaml)
  return runCli(['config', 'check', '--config=~/check.yml', ...flags], { env: { HOME: home }, cwd: home })
}

test('config check reports every file with its own cause', async () => {
  mkdirSync(join(home, 'foreign'))
  write('foreign/notes.txt', '')
  write('plain.txt', 'carol:hush\n')
  write('old.acl', 'user carol\ntopics read a/#\n')
  write('shapeless.mjs', 'export default {}')
  const yaml = `
node: { data: ~/foreign }
log: { level: loud }
cluster: { secretFile: ~/none.txt }
api: { tls: { cert: ${server.cert}, key: ${other.key} } }
rpc: { tls: { cert: ${server.cert}, key: ${server.key}, ca: ~/plain.txt } }
mqtt:
  listeners:
    tls: { type: tls, tls: { cert: none.pem, key: ~/foreign } }
    local: { type: unix, path: ~/none/mqtt.sock }
    old: { enabled: off, type: tls, tls: { cert: none.pem, key: none.pem } }
plugins:
  auth: file
  authFile: { path: plain.txt, acl: old.acl }
  events: [./none.mjs]
  throttle: ~/shapeless.mjs
  sinks: { hook: { url: "http://127.0.0.1:9", headers: [hush] } }
`
  const { code, stdout, stderr } = await check(yaml)
  expect({ code, stdout }).toEqual({ code: 2, stdout: '' })
  expect(stderr.trimEnd().split('\n')).toEqual(
    [
      /log\.level .*"loud" is not allowed/,
      /cluster\.secretFile .*there is no such file/,
      /node\.data: .*notes\.txt/,
      /mqtt\.listeners\.tls\.tls\.cert: .*there is no such file/,
      /mqtt\.listeners\.tls\.tls\.key: .*it is a directory/,
      /mqtt\.listeners\.local\.path: .*there is no such directory/,
      /api\.tls\.key: /,
      /rpc\.tls\.ca: /,
      /plugins\.authFile\.path: .*line 1: the password of user "carol" is not a supported hash/,
      /plugins\.authFile\.acl: .*mosquitto ACL/,
      /plugins\.events: .*none\.mjs/,
      /plugins\.throttle: .*hasResource/,
      /plugins\.sinks\.hook: .*header 1/,
    ].map((line) => expect.stringMatching(line)),
  )
  expect(stderr).not.toContain('hush')
})

test('config check parses JWT keys, unless told to skip files', async () => {
  const yaml = `plugins: { auth: jwt, authJwt: { keyFile: ${server.key} } }`
  expect(await check(yaml)).toMatchObject({ code: 2, stderr: expect.stringContaining('it contains a private key') })
  expect(await check(yaml, '--no-files')).toMatchObject({ code: 0, stderr: '' })
})

test('config check passes good files, warns, and creates nothing', async () => {
  write('users.txt', Buffer.from(`\uFEFFcarol:${await hashPasswordForMosquitto('a')}\r\n`, 'utf16le'))
  write('acl.yml', '\uFEFFacl:\r\n  default: allow\r\n')
  const yaml = `
node: { data: ~/new/data }
api: { token: hush, tls: { cert: ${server.cert}, key: ${server.key} } }
plugins: { auth: file, authFile: { path: ~/users.txt, acl: ~/acl.yml } }
`
  expect(await check(yaml)).toEqual({
    code: 0,
    stdout: expect.stringMatching(/^The configuration is valid\.\nnote: cluster: .*\nnote: rpc: .* needs TLS .*\n$/),
    stderr: expect.stringMatching(/^flockmq: warning: api\.token: is shorter .*\n$/),
  })
  expect(existsSync(join(home, 'new'))).toBe(false)
})

test('a node uses the expanded values, logs the warnings, and warns about settings at run time', async () => {
  write('token', `${TOKEN}\n`)
  write('node.yml', `node: { data: ~/flock }\napi: { token: \${ADMIN_TOKEN} }\nplugins: { authFile: { path: u.yml } }`)
  const env = { HOME: home, FLOCKMQ_CONFIG: '~/node.yml' }
  const node = await spawnCli(['start', ...ANY_PORTS], { env: { ...env, ADMIN_TOKEN: TOKEN } })
  const [, api] = await node.waitFor(/^listening {2}api \(http\) (http:\S+)$/m)
  await node.waitFor(/^ready /m)
  await node.waitFor(/Configuration: plugins\.authFile: has no effect/)
  expect(existsSync(join(home, 'flock/flockmq.json'))).toBe(true)
  const get = (token: string) => fetch(`${api}/api/v1/settings`, { headers: { authorization: `Bearer ${token}` } })
  expect([(await get(TOKEN)).status, (await get(`\${ADMIN_TOKEN}`)).status]).toEqual([200, 401])

  await until(async () => expect((await fetch(`${api}/readyz`)).status).toBe(200))
  const set = await runCli(['settings', 'set', 'acme', 'packetBytesMax=10Mi', '--token-file=~/token'], { env })
  expect(set).toMatchObject({ code: 0, stderr: expect.stringContaining('warning: packetBytesMax: has no effect') })
  const remote = { env: { HOME: home, FLOCKMQ_API_URL: api!, FLOCKMQ_API_TOKEN_FILE: '~/token' } }
  const listed = await runCli(['settings', 'acme', '--changed', '--json'], remote)
  expect(JSON.parse(listed.stdout)).toMatchObject({ settings: [{ value: 10_485_760 }], warnings: [expect.any(String)] })

  const stopped = await runCli(['stop', '--timeout', '1m30s'], { env })
  expect(stopped).toMatchObject({ code: 0, stderr: '' })
  expect(node.stdout).not.toContain('hush')
})

test('pub reads its password from a file, and logs in against a UTF-16 users file', async () => {
  write('wide.txt', Buffer.from(`\uFEFFcarol:${await hashPasswordForMosquitto('right')}\r\n`, 'utf16le'))
  write('right', 'right\n')
  write('wrong', 'wrong\n')
  const env = { HOME: home, FLOCKMQ_NODE_DATA: '~/login' }
  const auth = ['--set', 'plugins.auth=file', '--set', 'plugins.authFile.path=~/wide.txt']
  const node = await spawnCli(['start', ...ANY_PORTS, ...auth], { env })
  await node.waitFor(/^ready /m)
  const publish = (file: string) =>
    runCli(['pub', '-t', 'a', '-m', 'b', '-u', 'carol', '--password-file', file], { env })
  const [right, wrong] = await Promise.all([publish('~/right'), publish('~/wrong')])
  expect([right.code, wrong.code]).toEqual([0, 1])
})
