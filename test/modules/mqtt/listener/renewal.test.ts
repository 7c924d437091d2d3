import { X509Certificate } from 'node:crypto'
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, expect, test, vi } from 'vitest'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { createAuthority, issueServer, type KeyedCertificate } from '../../../../src/features/certificates/pki/issue.ts'
import { CertificateReloader } from '../../../../src/mqtt/listener/certificate-reloader.ts'
import { collectRejections } from '../../../support/rejections.ts'
import { until } from '../../../support/wait.ts'
import { ManualClock, recordingLogger } from '../../plugin/helpers.ts'
import { Authority, type Pem, temporaryDirectory } from './harness.ts'

const DAY_MS = 86_400_000
const root = new Authority('Root', undefined, 100)
const upper = new Authority('Upper', root, 100)
const lower = new Authority('Lower', upper, 100)
const sibling = new Authority('Sibling', root, 1)
const other = new Authority('Other', undefined, 100)
afterAll(() => {
  for (const authority of [root, upper, lower, sibling, other]) authority.remove()
})

const textOf = (path: string) => readFileSync(path, 'utf8')
const serialOf = ({ cert }: { cert: string | Buffer }) => new X509Certificate(cert).serialNumber
const pairOf = ({ cert, key }: Pem) => ({ cert: textOf(cert), key: textOf(key) })

/** Issues a certificate on day `day` from now, and appends exactly the CAs of `chain`. */
async function issue(by: Authority, chain: Authority[], { day = 0, days = 10 } = {}): Promise<KeyedCertificate> {
  const { cert, key } = await issueServer(pairOf(by.ca), ['localhost'], { days, nowMs: Date.now() + day * DAY_MS })
  return { cert: [new X509Certificate(cert).toString(), ...chain.map(({ ca }) => textOf(ca.cert))].join(''), key }
}

const working = () => issue(lower, [lower, upper])
const expired = () => issue(lower, [lower, upper], { days: 1 })
const early = () => issue(lower, [lower, upper], { day: 5 })
const misordered = () => issue(lower, [upper, lower])

/** Opens an endpoint whose clock is at day 2. */
async function openWith(first: KeyedCertificate, trust: { ca?: string; crl?: string } = {}) {
  const directory = temporaryDirectory()
  const files = { cert: join(directory, 'cert'), key: join(directory, 'key'), ca: null, ...trust }
  const write = ({ cert, key }: KeyedCertificate) => {
    writeFileSync(files.cert, cert)
    writeFileSync(files.key, key)
  }
  write(first)
  let today = 2
  const clock = { ...systemClock, now: () => Date.now() + today * DAY_MS }
  const options = { endpoint: 'api', files, clock, logger: recordingLogger(), inUse: new Map() }
  const reloader = await CertificateReloader.open(options)
  return {
    reloader,
    options,
    served: () => serialOf(reloader.current),
    warnings: () => options.logger.lines.filter(({ level }) => level === 'warn').map((line) => JSON.stringify(line)),
    install(renewal: KeyedCertificate): Promise<boolean> {
      write(renewal)
      return reloader.refresh(files)
    },
    pollOn(day: number): Promise<boolean> {
      today = day
      return reloader.refresh(files)
    },
  }
}

type Issue = () => Promise<KeyedCertificate>
const EVIDENT_FAULTS: [string, Issue, string][] = [
  ['has expired', expired, 'has expired'],
  ['is not valid yet', early, 'not valid yet'],
  ['has a misordered chain', misordered, 'out of order'],
  ["has another CA's chain", () => issue(lower, [sibling]), 'incomplete'],
  [
    'has an expired intermediate',
    async () => pairOf(sibling.issue('a', '/CN=a', { days: 9, chain: true })),
    'an intermediate CA',
  ],
  ['is only for clients', async () => pairOf(root.issue('a', '/CN=a', { days: 9, usage: 'clientAuth' })), 'serverAuth'],
]

test.each<[string, Issue, string]>([
  ...EVIDENT_FAULTS,
  ['has no chain', () => issue(lower, []), 'incomplete'],
  ['has half its chain', () => issue(lower, [lower]), 'incomplete'],
  ['lacks a new intermediate', async () => pairOf(sibling.issue('a', '/CN=a', { days: 9 })), 'incomplete'],
])('a renewal that %s is refused with one warning', async (_, renewal, cause) => {
  const first = await working()
  const endpoint = await openWith(first)
  expect([await endpoint.install(await renewal()), await endpoint.pollOn(2)]).toEqual([false, false])
  expect(endpoint.served()).toBe(serialOf(first))
  expect(endpoint.warnings()).toEqual([expect.stringContaining(cause)])
  expect(await endpoint.install(await working())).toBe(true)
})

test.each(EVIDENT_FAULTS)('a certificate that %s is used at the start, with a warning', async (_, first, cause) => {
  expect((await openWith(await first())).warnings().join()).toContain(cause)
})

test.each<[string, Issue, Issue]>([
  ['a shorter chain to the same root', working, () => issue(upper, [upper])],
  ['a certificate straight from the same root', working, () => issue(root, [])],
  ['another root that is appended', working, () => issue(other, [other])],
  ["FlockMQ's own CA", working, async () => issueServer(await createAuthority('servers'), ['localhost'])],
  ['another root, where no chain was sent', () => issue(root, []), () => issue(other, [])],
  ['a chain without its root', () => issue(upper, [upper, root]), () => issue(upper, [upper])],
  ['a fault that clients already tolerate', misordered, misordered],
  ['a missing chain after the expiry', expired, () => issue(lower, [])],
])('%s is accepted', async (_, first, second) => {
  const [endpoint, renewal] = [await openWith(await first()), await second()]
  await endpoint.install(renewal)
  expect(endpoint.served()).toBe(serialOf(renewal))
})

test.each([
  ['it becomes valid', early, 4],
  ['the current one expires', () => issue(lower, [], { days: 50 }), 10],
])('a refused renewal is used once %s', async (_, second, day) => {
  const [endpoint, renewal] = [await openWith(await working()), await second()]
  expect([await endpoint.install(renewal), await endpoint.pollOn(day - 1)]).toEqual([false, false])
  await endpoint.pollOn(day)
  expect([endpoint.served(), endpoint.reloader.problem?.includes('not in use') ?? false]).toEqual([
    serialOf(renewal),
    false,
  ])
})

test.each<[string, Issue]>([
  ['has expired', expired],
  ['does not load', async () => ({ cert: '', key: '' })],
])('a renewal that %s blocks no change of the CAs or CRLs, and a later process does not use it', async (_, second) => {
  const ca = join(temporaryDirectory(), 'ca')
  writeFileSync(ca, textOf(other.ca.cert) + textOf(root.ca.cert))
  const first = await working()
  const endpoint = await openWith(first, { ca, crl: other.revoke([]) })
  await endpoint.install(await second())
  const inherited = new Map(endpoint.options.inUse)
  const { revocations } = endpoint.reloader.current

  other.revoke([other.issue('lost', '/CN=lost')])
  await endpoint.pollOn(2)
  expect(endpoint.reloader.current.revocations).not.toBe(revocations)
  copyFileSync(other.ca.cert, ca)
  await endpoint.pollOn(2)
  const later = await CertificateReloader.open({ ...endpoint.options, inUse: inherited })
  for (const { current } of [endpoint.reloader, later]) {
    expect([serialOf(current), String(current.ca)]).toEqual([serialOf(first), textOf(other.ca.cert)])
  }
})

test('the files are still polled after an unexpected error', async () => {
  const rejections = collectRejections()
  const { files, logger } = (await openWith(await working())).options
  const clock = Object.assign(new ManualClock(), { nowMs: Date.now() })
  const reloader = await CertificateReloader.open({ endpoint: 'api', files, clock, logger, everyMs: 1_000 })
  reloader.watch(() => {})
  const error = new Error('Planted')
  vi.spyOn(clock, 'now').mockImplementationOnce(() => {
    throw error
  })
  clock.advance(1_000)
  await until(() => expect(rejections).toEqual([error]))
  expect(clock.pending).toBe(1)
})
