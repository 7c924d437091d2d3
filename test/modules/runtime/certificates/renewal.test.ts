import 'reflect-metadata'
import { createPrivateKey, webcrypto, X509Certificate } from 'node:crypto'
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as x509 from '@peculiar/x509'
import { expect, onTestFinished, test, vi } from 'vitest'
import * as atomicFile from '../../../../src/base/io/atomic-file.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import type { NodeId } from '../../../../src/domain/ids.ts'
import { createAuthority, issueDevice, issueServer, renew } from '../../../../src/features/certificates/pki/issue.ts'
import { CertificateSigner } from '../../../../src/features/certificates/signer.ts'
import { CertificateReloader } from '../../../../src/mqtt/listener/certificate-reloader.ts'
import { loadCredentials } from '../../../../src/mqtt/listener/certificates.ts'
import { ClockWitnesses } from '../../../../src/runtime/certificates/clock-witnesses.ts'
import { CertificateHistory } from '../../../../src/runtime/certificates/history.ts'
import { CertificateHolders } from '../../../../src/runtime/certificates/holders.ts'
import { CertificateMonitor } from '../../../../src/runtime/certificates/monitor.ts'
import type { OutgoingTls } from '../../../../src/runtime/certificates/outgoing.ts'
import { CertificateRenewer, type RenewerParts } from '../../../../src/runtime/certificates/renewer.ts'
import { recordingLogger, temporaryFolder } from '../../plugin/helpers.ts'

const DAY_MS = 86_400_000
const START_MS = Date.now()
const dayOf = (unixMs: number) => Math.round((unixMs - START_MS) / DAY_MS)
const authority = await createAuthority('servers', { nowMs: START_MS })
const foreign = await createAuthority('devices', { nowMs: START_MS })

interface Peer extends Pick<Member, 'id' | 'name' | 'state'> {
  /** The node's clock, in days since its certificate was issued. */
  day: number
  signer: CertificateSigner
  gossip: Map<string, Uint8Array>
  isRemoved?: boolean
  witnesses: ClockWitnesses
}

/** The first node of `cluster` gets the CA's key. Each trusts a copy of its own file, as with `rpc.tls` of 0.5.0. */
async function addNode(cluster: Peer[], { ca = authority, days = 823 } = {}) {
  const folder = temporaryFolder()
  const path = (file: string) => join(folder, file)
  const name = `n${cluster.length + 1}`
  const issued = await issueServer(ca, [name, '10.0.0.1', '::1'], { days, nowMs: START_MS })
  const files = { cert: path('tls-cert.pem'), key: path('tls-key.pem'), ca: path('copy.pem') }
  for (const file of [files.cert, files.ca]) writeFileSync(file, issued.cert)
  writeFileSync(files.key, issued.key)
  if (cluster.length === 0) writeFileSync(path('tls-ca-key.pem'), ca.key)
  const wall = {
    ...systemClock,
    now: () => START_MS + peer.day * DAY_MS,
    monotonic: () => 0,
    after: () => () => {},
  }
  const log = recordingLogger()
  const peerOf = (id: NodeId) => cluster.find((each) => each.id === id)!
  const members = () => cluster.map((each) => ({ self: each === peer, ...each }))
  const keys = {
    set: (key: string, value: Uint8Array) => void peer.gossip.set(key, value),
    delete: (key: string) => void peer.gossip.delete(key),
    get: (id: NodeId, key: string) => peerOf(id).gossip.get(key) ?? null,
    watch: () => () => {},
  }
  const holders = new CertificateHolders(keys, { ...systemClock, after: (_ms, run) => systemClock.after(0, run) })
  const witnesses = new ClockWitnesses({ keys, members, awaitsMembers: () => false, wall })
  const isRemoved = (id: NodeId) => peerOf(id).isRemoved === true
  const signer = new CertificateSigner({
    certificateFiles: () => [files.cert],
    holders,
    isRemoved,
    members,
    witnesses,
    wall,
    log,
  })
  const peer: Peer = { id: name as NodeId, name, state: 'alive', day: 0, signer, witnesses, gossip: new Map() }
  cluster.push(peer)
  const down = { checkCaKey: () => Promise.reject(new Error('it is dead')) }
  const on = (id: NodeId) => (peerOf(id).state === 'dead' ? down : peerOf(id).signer)
  const signers = { self: peer.id, on } as RenewerParts['signers']
  const renewals = path('renewals')
  const reloaders = new Map<string, CertificateReloader>()
  const outgoing: OutgoingTls[] = []
  let monitor!: CertificateMonitor
  const restart = async () => {
    const history = new CertificateHistory({ directory: path('history'), renewals, witnesses, wall, log })
    const renewer = new CertificateRenewer({ signers, members, directory: renewals, history, wall, log })
    const inUse = Object.assign(new Map(), { renewals, reloaders, beforeLoad: (file: string) => renewer.choose(file) })
    const reloader = await CertificateReloader.open({ endpoint: 'api', files, clock: wall, logger: log, inUse })
    reloader.watch(() => {})
    monitor = new CertificateMonitor({ reloaders, holders, witnesses, outgoing: () => outgoing, renewer, wall, log })
  }
  await restart()
  /** Writes the certificate's file and reloads it. Returns why the node is not safe to stop. */
  const put = async (pem: string) => {
    writeFileSync(files.cert, pem)
    await reloaders.get('api')!.refresh(files)
    return reloaders.get('api')!.problem
  }
  /** Returns the end of what a worker or 0.6.0 would load, which make no choice of their own. */
  const loadedEnd = async () => dayOf((await loadCredentials('api', { renewals, ...files })).expiresAtMs)
  const served = () => new X509Certificate(reloaders.get('api')!.current.cert)
  /** Sets all clocks, or only this one, and checks. Returns the day on which the certificate in use ends. */
  const checkOn = async (day: number, clocks = cluster) => {
    for (const each of clocks) each.day = day
    for (const each of cluster) each.witnesses.publish()
    await monitor.check()
    return dayOf(Date.parse(served().validTo))
  }
  const problems = () =>
    monitor
      .health()
      .map(({ message }) => message)
      .join('\n')
  const notices = () => monitor.notices()
  return { peer, outgoing, path, issued, log, notices, put, loadedEnd, restart, served, checkOn, problems }
}

async function twoNodes() {
  const cluster: Peer[] = []
  return [await addNode(cluster), await addNode(cluster)] as const
}

function makeReadOnly(): void {
  const spy = vi.spyOn(atomicFile, 'replaceAtomically').mockImplementation(() => {
    throw new Error('EROFS')
  })
  onTestFinished(() => spy.mockRestore())
}

const notice = (isError: boolean, text: RegExp) => [
  { isError, part: 'certificate', message: expect.stringMatching(text) },
]

test('a certificate is renewed after two thirds of its life, or after its end, with its key and names', async () => {
  for (const node of await twoNodes()) {
    const [before, files] = [node.served(), readdirSync(node.path(''))]
    expect(await node.checkOn(548)).toBe(823)
    expect(await node.checkOn(549)).toBe(549 + 823)
    expect(await node.checkOn(3_000)).toBe(3_823)
    expect(node.served().publicKey.equals(before.publicKey)).toBe(true)
    expect(node.served().subjectAltName).toBe(before.subjectAltName)
    expect(readFileSync(node.path('tls-cert.pem'), 'utf8')).toBe(node.served().toString() + authority.cert)
    expect(readdirSync(node.path(''))).toEqual([...files, 'renewals'].sort())
    expect([node.problems(), await node.notices()]).toEqual(['', []])
  }
})

test('the renewal of a read-only file survives restarts and damage, and yields to a new file', async () => {
  makeReadOnly()
  const node = await addNode([])
  writeFileSync(node.path('renewals'), '')
  expect(await node.checkOn(600)).toBe(823)
  expect(await node.notices()).toEqual(notice(true, /make one of them writable/))
  rmSync(node.path('renewals'))
  expect([await node.checkOn(600), await node.checkOn(1_200)]).toEqual([1_423, 2_023])
  await node.restart()
  expect(await node.checkOn(1_201)).toBe(2_023)
  expect(readFileSync(node.path('tls-cert.pem'), 'utf8')).toBe(node.issued.cert)
  for (const name of readdirSync(node.path('renewals')))
    writeFileSync(node.path(`renewals/${name}`), '-----BEGIN CERTIFICATE-----')
  await node.restart()
  expect(await node.checkOn(1_202)).toBe(2_023)
  writeFileSync(
    node.path('tls-cert.pem'),
    await renew(authority, node.issued.cert, { days: 30, nowMs: START_MS + 1_202 * DAY_MS }),
  )
  await node.restart()
  expect(await node.checkOn(1_202)).toBe(1_232)
})

test.each([-20_000, 600, 10_950, 20_000])(
  'a clock that was wrong by %d days leaves a valid certificate',
  async (day) => {
    const node = await addNode([])
    await node.checkOn(day)
    expect([await node.checkOn(0), node.problems()]).toEqual([823, ''])
  },
)

test.each([false, true])('a lone node goes back to its earlier certificate (read-only: %s)', async (isReadOnly) => {
  if (isReadOnly) makeReadOnly()
  const node = await addNode([])
  expect(await node.checkOn(600)).toBe(1_423)
  node.peer.day = 1
  await node.restart()
  expect([await node.checkOn(1), await node.loadedEnd(), node.problems()]).toEqual([823, 823, ''])
  expect([await node.checkOn(549), await node.loadedEnd()]).toEqual([1_372, 1_372])
})

test.each([false, true])('a lone node that boots in the past keeps its renewal (read-only: %s)', async (isReadOnly) => {
  if (isReadOnly) makeReadOnly()
  const node = await addNode([])
  expect([await node.checkOn(549), await node.checkOn(900)]).toEqual([1_372, 1_372])
  const file = readFileSync(node.path('tls-cert.pem'))
  node.peer.day = 10
  await node.restart()
  // The clock may have been corrected, so the node serves the certificate that is valid by it, and signs nothing.
  expect(await node.checkOn(10)).toBe(823)
  expect([await node.checkOn(900), node.problems()]).toEqual([1_372, ''])
  expect(readFileSync(node.path('tls-cert.pem'))).toEqual(file)
})

test('a lone node that once booted beyond the end of its certificate serves that again at its next start', async () => {
  const node = await addNode([])
  expect(await node.checkOn(900)).toBe(1_723)
  node.peer.day = 1
  await node.restart()
  expect([await node.checkOn(1), await node.loadedEnd(), node.problems()]).toEqual([823, 823, ''])
})

test('a certificate that is not valid yet is not replaced with a shorter one', async () => {
  const node = await addNode([])
  await node.put(await renew(authority, node.issued.cert, { nowMs: START_MS + 900 * DAY_MS }))
  rmSync(node.path('history'), { recursive: true })
  rmSync(node.path('renewals'), { recursive: true })
  await node.restart()
  expect(await node.checkOn(10)).toBe(1_723)
})

test('peers that are down, or have not reported their time, confirm no clock', async () => {
  const [first, second] = await twoNodes()
  first.peer.day = 600
  const request = { chain: first.issued.cert, node: 'n1', nowMs: START_MS + 600 * DAY_MS }
  await expect(first.peer.signer.renewCertificate(request)).rejects.toThrow('no other node confirms its clock')
  second.peer.state = 'dead'
  expect(await first.checkOn(600)).toBe(823)
  expect(await first.notices()).toEqual(notice(true, /no other node confirms its clock/))
  second.peer.state = 'alive'
  expect(await first.checkOn(600)).toBe(1_423)
})

test('in a cluster, an expired certificate is served again only by a confirmed clock', async () => {
  const [first] = await twoNodes()
  expect(await first.checkOn(900)).toBe(1_723)
  await first.restart()
  expect(await first.checkOn(10, [first.peer])).toBe(1_723)
  expect(await first.checkOn(10)).toBe(823)
})

test.each([false, true])('the original file does not displace its renewal (by 0.6.0: %s)', async (isByOldRelease) => {
  const node = await addNode([])
  expect([await node.checkOn(600), await node.checkOn(1_200)]).toEqual([1_423, 2_023])
  if (isByOldRelease) {
    for (const name of ['history', 'renewals']) rmSync(node.path(name), { recursive: true })
    await node.restart()
  }
  const { serialNumber } = node.served()
  rmSync(node.path('tls-ca-key.pem'))
  expect(await node.put(node.issued.cert)).toBeNull()
  expect([await node.checkOn(1_201), await node.loadedEnd(), node.problems()]).toEqual([2_023, 2_023, ''])
  await node.restart()
  expect(node.served().serialNumber).toBe(serialNumber)

  // Other names win even if the certificate is older, and due.
  await node.put(await renew(authority, node.issued.cert, { addHosts: ['other'], nowMs: START_MS + 500 * DAY_MS }))
  expect(await node.checkOn(1_201)).toBe(1_323)
})

test('a node whose clock alone is wrong keeps its certificate', async () => {
  for (const node of await twoNodes()) {
    await node.checkOn(0)
    expect(await node.checkOn(900, [node.peer])).toBe(823)
    expect(node.problems()).toMatch(/expired at .* check NTP/)
  }
})

test("a missing CA's key is reported from the first day, and any node can take it", async () => {
  const [first, second] = await twoNodes()
  first.peer.state = 'dead'
  expect(await second.notices()).toEqual([])
  first.peer.state = 'left'
  expect(await second.notices()).toEqual(notice(false, /no node has the key of its CA. Put tls-ca-key.pem/))
  first.peer.state = 'dead'
  await second.checkOn(600)
  expect([second.problems(), await second.notices()]).toEqual(['', notice(true, /not upgraded: n1/)])
  for (const day of [800, 800.5, 801, 801.5]) await second.checkOn(day)
  expect(second.problems()).toMatch(/^api.tls.cert: the certificate expires at .* Put tls-ca-key.pem/)
  expect(second.log.lines.filter(({ message }) => message.includes('expires soon'))).toHaveLength(2)
  writeFileSync(second.path('tls-ca-key.pem'), authority.key)
  first.peer.state = 'left'
  expect([await second.checkOn(802), second.problems()]).toEqual([1_625, ''])
})

test("only a member's certificate from the servers' CA is signed", async () => {
  const [first, second] = await twoNodes()
  const request = (chain: string, node = 'n2') => first.peer.signer.renewCertificate({ chain, node, nowMs: START_MS })
  writeFileSync(first.path('device-ca-key.pem'), foreign.key)
  const other = await issueServer(foreign, ['n2'])
  for (const chain of ['', authority.cert, other.cert, other.cert.replace(foreign.cert, authority.cert)]) {
    await expect(request(chain)).rejects.toThrow("not from FlockMQ's CA for servers")
  }
  second.peer.state = 'left'
  for (const node of ['n2', 'n3']) await expect(request(second.issued.cert, node)).rejects.toThrow('current members')
})

test('a member gets only the certificate that it serves, and none once it is removed', async () => {
  const [first, second] = await twoNodes()
  for (const node of [first, second]) await node.checkOn(0)
  const request = (chain: string) => first.peer.signer.renewCertificate({ chain, node: 'n2', nowMs: START_MS })
  const otherKey = await issueServer(authority, ['n2', '10.0.0.1', '::1'])
  const moreNames = await renew(authority, second.issued.cert, { addHosts: ['other'] })
  for (const chain of [first.issued.cert, otherKey.cert, moreNames])
    await expect(request(chain)).rejects.toThrow('n2 is not known to serve')
  expect((await request(second.issued.cert)).certificate).toContain('BEGIN CERTIFICATE')
  second.peer.isRemoved = true
  await expect(request(second.issued.cert)).rejects.toThrow('current members')
})

test('the certificate and the last CA of an outgoing connection degrade the node until they are replaced', async () => {
  const node = await addNode([])
  const validity = { days: 89, nowMs: START_MS }
  const tls = { cert: node.path('client.pem'), ca: node.path('remote.pem'), verify: true }
  const remote = await createAuthority('devices', validity)
  writeFileSync(tls.cert, (await issueServer(foreign, ['client'], validity)).cert)
  writeFileSync(tls.ca, remote.cert)
  const unusable = { ...tls, cert: node.path('missing.pem'), verify: false }
  node.outgoing.push({ endpoint: 'connectors.other', tls: unusable }, { endpoint: 'connectors.cloud', tls })
  await node.checkOn(70)
  expect(node.problems()).toBe('')
  await node.checkOn(80)
  expect(node.problems()).toMatch(/^connectors.cloud.tls.cert: .* expires at .*client.pem.*\nconnectors.cloud.tls.ca: /)
  expect(node.log.lines.filter(({ message }) => message.includes('expires soon'))).toHaveLength(2)
  writeFileSync(tls.cert, (await issueServer(foreign, ['client'])).cert)
  writeFileSync(tls.ca, foreign.cert + remote.cert)
  await node.checkOn(80)
  expect(node.problems()).toBe('')
})

test.each([
  [6, 1],
  [90, 15],
  [398, 30],
])("another CA's certificate for %d days degrades the node in its last %d", async (lifetime, left) => {
  const days = lifetime - 1
  const node = await addNode([], { ca: foreign, days })
  await node.checkOn(days - left - 0.1)
  expect([node.problems(), node.log.lines, await node.notices()]).toEqual(['', [], []])
  expect(await node.checkOn(days - left + 0.1)).toBe(days)
  expect(node.problems()).toMatch(/^api.tls.cert: the certificate expires at .*: put a new one into/)
})

test('the end of the CA is reported, and causes no repeated renewals', async () => {
  const node = await addNode([])
  expect(await node.checkOn(10_500)).toBe(10_958)
  const { serialNumber } = node.served()
  await node.checkOn(10_950)
  expect(node.served().serialNumber).toBe(serialNumber)
  expect(node.problems()).toMatch(/api.tls.ca: the CA "CN=FlockMQ server CA \w+" expires/)
})

test('the key has an identifier, and no IPv6 address is a DNS name, even in the renewal of a certificate of 0.5.0', async () => {
  const { cert } = await issueServer(authority, ['::1'])
  const { subject, issuer, publicKey } = new x509.X509Certificate(new X509Certificate(cert).raw)
  const der = createPrivateKey(authority.key).export({ type: 'pkcs8', format: 'der' })
  const signingKey = await webcrypto.subtle.importKey('pkcs8', der, { name: 'ECDSA', namedCurve: 'P-256' }, false, [
    'sign',
  ])
  const names = new x509.SubjectAlternativeNameExtension([
    { type: 'dns', value: '::1' },
    { type: 'ip', value: '::1' },
  ])
  const old = await x509.X509CertificateGenerator.create({
    subject,
    issuer,
    publicKey,
    signingKey,
    extensions: [names],
  })
  for (const pem of [cert, await renew(authority, old.toString('pem'))]) {
    expect(new X509Certificate(pem).subjectAltName).toBe('IP Address:0:0:0:0:0:0:0:1')
    await expectKeyIdentifier(pem)
  }
})

test("a device's certificate has a subject key identifier, and its renewal keeps it", async () => {
  const devices = await createAuthority('devices')
  const { cert } = await issueDevice(devices, { user: 'meter', tenant: 'acme' })
  for (const pem of [cert, await renew(devices, cert)]) await expectKeyIdentifier(pem)
})

async function expectKeyIdentifier(pem: string): Promise<void> {
  const leaf = new x509.X509Certificate(new X509Certificate(pem).raw)
  const keyId = Buffer.from(await leaf.publicKey.getKeyIdentifier()).toString('hex')
  expect(leaf.getExtensions(x509.SubjectKeyIdentifierExtension).map((each) => each.keyId)).toEqual([keyId])
}
