import { execFile, execFileSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import {
  chmodSync,
  copyFileSync,
  lstatSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { run } from '../../../../src/cli/index.ts'
import { createAuthority, issueServer } from '../../../../src/features/certificates/pki/issue.ts'
import { fewerInCi } from '../../../suite/long.ts'
import { mbedtlsDevice, skipsMbedtls } from '../../../support/mbedtls.ts'
import { NodeProcess } from '../../../support/node-process.ts'
import { fingerprintsOf, servedChain } from '../../../support/served-chain.ts'
import { until } from '../../../support/wait.ts'
import { Authority, temporaryDirectory } from '../../mqtt/listener/harness.ts'

const DAY_MS = 86_400_000
const read = (file: string) => readFileSync(file, 'utf8')
const parse = (file: string) => new X509Certificate(read(file))
const snapshot = () => readdirSync('.').map((file) => [file, read(file)])
const verify = (args: string) => String(execFileSync('openssl', ['verify', '-x509_strict', ...args.split(' ')]))

/** Runs a command in this process. */
async function flockmq(line: string, ...more: string[]): Promise<{ code: number; output: string }> {
  const spies = [process.stdout, process.stderr].map((stream) => vi.spyOn(stream, 'write').mockReturnValue(true))
  try {
    const code = await run([...line.split(' '), ...more])
    return { code, output: spies.flatMap(({ mock }) => mock.calls.map(([text]) => text)).join('') }
  } finally {
    for (const spy of spies) spy.mockRestore()
  }
}

async function ok(line: string, ...more: string[]): Promise<string> {
  const { code, output } = await flockmq(line, ...more)
  expect(code, output).toBe(0)
  return output
}

describe('flockmq certs', () => {
  beforeEach(() => {
    const previous = process.cwd()
    process.chdir(temporaryDirectory())
    return () => process.chdir(previous)
  })

  test.each(['ec', 'rsa'])('a server certificate with %s passes strict checks, also after a renewal', async (type) => {
    await ok(`certs create-ca${type === 'rsa' ? ' --rsa' : ''}`)
    await ok('certs issue-server Bücher.example *.mqtt.example 10.0.0.1 ::1 ::ffff:10.0.0.9')
    copyFileSync('tls-cert.pem', 'copy.pem')
    symlinkSync('tls-cert.pem', 'link.pem')
    chmodSync('tls-cert.pem', 0o640)
    await ok('certs renew link.pem --add-host 10.0.0.4')

    const [old, renewed] = [parse('copy.pem'), parse('tls-cert.pem')]
    for (const ca of ['tls-ca.pem', 'copy.pem']) {
      expect(verify(`-purpose sslserver -CAfile ${ca} copy.pem link.pem`)).toBe('copy.pem: OK\nlink.pem: OK\n')
    }
    expect([renewed.publicKey.asymmetricKeyType, renewed.publicKey.equals(old.publicKey)]).toEqual([type, true])
    expect(renewed.subjectAltName).toBe(`${old.subjectAltName}, DNS:10.0.0.4, IP Address:10.0.0.4`)
    for (const ip of ['10.0.0.1', '::1', '::ffff:10.0.0.9']) expect(renewed.checkIP(ip)).toBe(ip)
    for (const host of ['xn--bcher-kva.example', 'a.mqtt.example']) expect(renewed.checkHost(host)).toBeDefined()
    expect(Date.parse(renewed.validTo) - Date.parse(renewed.validFrom)).toBe(824 * DAY_MS)
    expect(Date.parse(parse('tls-ca.pem').validTo)).toBeGreaterThan(Date.now() + 30 * 365 * DAY_MS)
    const modes = ['tls-cert.pem', 'tls-key.pem', 'tls-ca-key.pem'].map((file) => statSync(file).mode & 0o777)
    expect([modes, lstatSync('link.pem').isSymbolicLink()]).toEqual([[0o640, 0o600, 0o600], true])
  })

  test.each(['sensor-1', '#00', '../ü "x",O=other\\'])(
    'a device certificate names the user %j literally',
    async (user) => {
      await ok('certs create-ca --devices')
      const { cert } = JSON.parse(await ok('certs issue-device --tenant acme --role device --exact --json', user))
      await ok('certs renew', cert)
      expect({ ...parse(cert).toLegacyObject().subject }).toEqual({ O: 'acme', OU: 'device', CN: user })
      expect(readdirSync('.')).toHaveLength(4)
      expect(verify(`-purpose sslclient -CAfile device-ca.pem ${cert}`)).toMatch(/: OK$/m)
      expect(parse(cert).keyUsage).toEqual(['1.3.6.1.5.5.7.3.2'])
    },
  )

  test('an intermediate CA from OpenSSL issues and renews, but not beyond its own expiry', async () => {
    const root = new Authority('Root')
    const issuing = new Authority('Issuing', root)
    onTestFinished(() => void [root, issuing].map((each) => each.remove()))
    const ca = ['--ca', issuing.ca.cert, '--ca-key', issuing.ca.key]
    copyFileSync(issuing.issue('old', '/CN=old', { days: -1, chain: true }).cert, 'old.pem')
    expect(await ok('certs issue-device acme/d', ...ca)).toContain('ends early')
    await ok('certs renew old.pem --days 9', ...ca)
    for (const file of ['d.pem', 'old.pem']) {
      expect(String(execFileSync('openssl', ['verify', '-CAfile', root.ca.cert, '-untrusted', file, file]))).toMatch(
        /OK/,
      )
      expect(parse(file).validTo).toBe(parse(issuing.ca.cert).validTo)
    }
  })

  test.each([1, 20, 200])('a renewal that adds %i hosts keeps the names that are not ASCII', async (count) => {
    await ok('certs create-ca')
    const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout a.key -out a.pem -subj /CN=a'
    const extensions = '-addext basicConstraints=CA:false -addext subjectAltName=DNS:a,DNS:küche,URI:urn:küche'
    execFileSync('openssl', `${request} -CA tls-ca.pem -CAkey tls-ca-key.pem ${extensions}`.split(' '), {
      stdio: 'pipe',
    })
    const before = parse('a.pem').subjectAltName
    const hosts = Array.from({ length: count }, (_, i) => `host${i}`)
    await ok('certs renew a.pem --add-host a', ...hosts.flatMap((host) => ['--add-host', host]))
    expect(parse('a.pem').subjectAltName).toBe([before, ...hosts.map((host) => `DNS:${host}`)].join(', '))
  })

  test('bad input names its cause, and changes no file', async () => {
    for (const line of ['create-ca', 'create-ca --devices', 'issue-server a', 'issue-device d'])
      await ok(`certs ${line}`)
    const retired = await createAuthority('servers', { days: 1, nowMs: Date.now() - 9 * DAY_MS })
    writeFileSync('retired.pem', retired.cert + retired.key)
    const selfSigned = 'req -x509 -key tls-key.pem -subj /CN=a -addext basicConstraints=CA:FALSE -out self.pem'
    execFileSync('openssl', selfSigned.split(' '))
    const before = snapshot()
    for (const [line, cause] of Object.entries({
      'create-ca': 'already contains tls-ca-key.pem, tls-ca.pem',
      'create-ca --out d-key.pem': 'already contains d-key.pem',
      'create-ca --out certs/': 'name of a file',
      'issue-device tls': 'already contains tls-key.pem',
      'issue-device e --ca tls-ca.pem': 'This CA is for servers',
      'issue-device e --ca d.pem': 'may not sign',
      'issue-device e --ca-key d-key.pem': 'does not belong',
      'issue-device e --ca none.pem': 'Cannot read "none.pem"',
      'issue-device e --days 0': 'from 1 to',
      'issue-device a+b/e': 'not a valid tenant',
      [`issue-device ${'e'.repeat(65)}`]: 'too long',
      'issue-server b:8883 --out b.pem': 'not a DNS name',
      'issue-server b --out b.pem --ca retired.pem --ca-key retired.pem': 'The CA is valid only',
      'renew tls-cert.pem tls-key.pem': 'holds no PEM certificate',
      'renew tls-ca.pem': "is a CA's",
      'renew self.pem': 'self-signed',
      'renew d.pem --ca tls-ca.pem': 'another CA',
      'renew d.pem --add-host b': 'names hosts already',
    })) {
      expect(await flockmq(`certs ${line}`), line).toEqual({ code: 2, output: expect.stringContaining(cause) })
    }
    expect(snapshot()).toEqual(before)
  })
})

test.each(fewerInCi(['--tls', '--tls --rsa']))(
  'a node from init %s takes a renewal, and new workers no bad one',
  async (flags) => {
    const directory = temporaryDirectory()
    const path = (name: string) => join(directory, name)
    const [cert, copy, config] = [path('tls-cert.pem'), path('copy.pem'), path('flockmq.yml')]
    const { password } = JSON.parse(await ok(`init ${flags} --json`, directory))
    copyFileSync(cert, copy)
    const token = read(path('api-token')).trim()
    const node = new NodeProcess(path('data'), {
      args: ['-c', config],
      host: '127.0.0.1',
      workers: 2,
      token,
      certificate: read(copy),
    })
    onTestFinished(async () => void (await node.kill()))
    await node.start()
    await node.logged(/^ready /m)
    const served = () => Promise.all([node.mqttPort, node.mqttPort, node.port('api')].map(servedChain))

    await ok('certs renew', cert)
    await ok('config reload -c', config)
    const renewed = Array(3).fill(fingerprintsOf(read(cert)).slice(0, 1))
    await until(async () => expect(await served()).toEqual(renewed))
    await until(() => ok(`pub --url ${node.mqttUrl} -u admin -P ${password} -t a -m b --ca`, copy))
    if (!skipsMbedtls()) {
      const device = { port: node.mqttPort, ca: copy, serverName: '127.0.0.1', user: 'admin', password }
      await until(async () => expect(await mbedtlsDevice(device)).toMatchObject({ error: null, connack: 0 }))
    }
    await promisify(execFile)('curl', [
      '-sSf',
      '--noproxy',
      '*',
      '--cacert',
      copy,
      `https://127.0.0.1:${node.port('api')}/healthz`,
    ])

    const authority = { cert: read(path('tls-ca.pem')), key: read(path('tls-ca-key.pem')) }
    const early = await issueServer(authority, ['127.0.0.1'], { nowMs: Date.now() + 9 * DAY_MS })
    writeFileSync(cert, early.cert)
    writeFileSync(path('tls-key.pem'), early.key)
    expect(await ok('config check -c', config)).toMatch(/warning: api.tls.cert: .* not valid yet/)
    await ok('config reload -c', config)
    node.signalWorkers('SIGKILL')
    await until(async () => {
      const metric = await node.scrape()
      expect([metric('flockmq_worker_restarts_total'), metric('flockmq_worker_up')]).toEqual([2, 2])
    })
    expect(await served()).toEqual(renewed)
  },
)
