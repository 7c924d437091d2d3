import { X509Certificate } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test, vi } from 'vitest'
import { parseStoredPassword, verifyPassword } from '../../src/auth/password.ts'
import { type InitFlags, init } from '../../src/cli/init/init.ts'
import { loadFlags } from '../../src/cli/load-config.ts'
import { checkFiles } from '../../src/node/check-files.ts'

const root = mkdtempSync(join(tmpdir(), 'flockmq-init-'))
afterAll(() => rmSync(root, { recursive: true }))

async function run(directory: string, flags: Partial<InitFlags>): Promise<{ password: string; files: string[] }> {
  const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  try {
    await init(directory, { user: 'admin', json: true, ...flags })
    return JSON.parse(String(write.mock.calls[0]![0]))
  } finally {
    write.mockRestore()
  }
}

test('writes a valid cluster configuration with TLS, and private secrets', async () => {
  const directory = join(root, `my \${broker} #1`)
  const flags = { cluster: ['a.example, 10.0.0.2:7000', '::1'], tls: true, tlsName: ['mqtt.example'], user: 'acme/007' }
  const { password, files } = await run(directory, flags)
  const { config, warnings } = loadFlags({ config: join(directory, 'flockmq.yml') })
  expect([...warnings, ...(await checkFiles(config))]).toEqual([])
  expect(config.cluster).toMatchObject({ seeds: ['a.example:7946', '10.0.0.2:7000', '[::1]:7946'], expect: 3 })
  const { name, passwordHash } = config.plugins.authBuiltin.firstUser
  expect([name, await verifyPassword(parseStoredPassword(passwordHash!)!, Buffer.from(password))]).toEqual([
    'acme/007',
    true,
  ])
  const certificate = new X509Certificate(readFileSync(join(directory, 'tls-cert.pem')))
  expect([certificate.checkHost('mqtt.example'), certificate.checkIP('10.0.0.2')]).toEqual(['mqtt.example', '10.0.0.2'])
  const secrets = files.filter((file) => !file.endsWith('tls-cert.pem'))
  if (process.platform !== 'win32')
    expect(secrets.map((file) => statSync(file).mode & 0o777)).toEqual([0o600, 0o600, 0o600, 0o600])
})

test('writes nothing if one of its files exists, even as a dangling link', async () => {
  const directory = mkdtempSync(join(root, 'used-'))
  symlinkSync(join(directory, 'elsewhere'), join(directory, 'cluster-secret'))
  await expect(run(directory, {})).rejects.toThrow(/already contains cluster-secret/)
  expect(readdirSync(directory)).toEqual(['cluster-secret'])
})

test.each<[Partial<InitFlags>, RegExp]>([
  [{ cluster: ['3'] }, /list 2 to 256 hosts/],
  [{ cluster: ['a,A:7946'] }, /listed twice/],
  [{ cluster: ['a,mqtt://b'] }, /"mqtt:\/\/b" is not allowed/],
  [{ tlsName: ['a'] }, /needs --tls/],
  [{ user: 'bad tenant/a' }, /^--user: /],
])('rejects %j', async (flags, message) => {
  await expect(run(join(root, 'unused'), flags)).rejects.toThrow(message)
  expect(readdirSync(root)).not.toContain('unused')
})
