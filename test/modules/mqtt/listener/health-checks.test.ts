/** A load balancer's health checks are not failed clients, and leave no line in the log. */
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { afterAll, expect, test } from 'vitest'
import type { ListenerOptions } from '../../../../src/mqtt/listener/index.ts'
import { until } from '../../../support/wait.ts'
import { recordingLogger } from '../../plugin/helpers.ts'
import { Authority, cleanup, NO_TLS, open } from './harness.ts'

const hasHaproxy = spawnSync('haproxy', ['-v']).status === 0
const authority = new Authority()
afterAll(() => authority.remove())
const tls = { ...NO_TLS, ...authority.issue('server', '/CN=broker') }
const PROXIED = { proxyProtocol: 'required', trustedProxies: ['127.0.0.1'] } as const
const FROM_PROXY = { ...PROXIED, tls: { ...NO_TLS, fromProxy: 'cn', requireClientCert: true } } as const
const LISTENERS: Partial<ListenerOptions>[] = [
  ...(['tcp', 'ws', 'http'] as const).flatMap((type) => [{ type }, { type, ...PROXIED }, { type, ...FROM_PROXY }]),
  ...(['tls', 'wss', 'https'] as const).flatMap((type) => [
    { type, tls },
    { type, tls, ...PROXIED },
  ]),
]
const HEADERS = ['', 'send-proxy', 'send-proxy-v2', 'send-proxy-v2-ssl-cn']
/** HAProxy ends a check with a reset, unless it lingers. */
const ENDINGS = ['', 'option tcp-check\ntcp-check connect default linger']

/** Returns the options of HAProxy's `server` line for each kind of check that suits a listener. */
function checksOf(listener: Partial<ListenerOptions>): string[] {
  const headers = listener.proxyProtocol === 'required' ? HEADERS : ['']
  // Version 1 of the PROXY protocol cannot carry a certificate.
  if (listener.tls === FROM_PROXY.tls) return headers.filter((header) => header !== 'send-proxy')
  if (listener.tls !== tls) return headers
  return [
    ...headers,
    ...['TLSv1.2', 'TLSv1.3'].map((version) => `${headers.at(-1)} check-ssl verify none ssl-max-ver ${version}`),
  ]
}

test('a connection that is reset before it is accepted is not called an untrusted proxy', async () => {
  const logger = recordingLogger()
  const { listener, seen } = await open(FROM_PROXY, { logger })
  const check = `const socket = net.connect(${listener.port}, '127.0.0.1', () => socket.resetAndDestroy())`
  execFileSync(process.execPath, ['-e', check])
  await until(() => expect(listener.counters).toMatchObject({ accepted: 1, open: 0, handshaking: 0 }))
  expect([logger.lines, seen, listener.counters.proxyMalformed]).toEqual([[], [], 0])
})

test.skipIf(!hasHaproxy).for([true, false])(
  'no check of HAProxy is logged (bare handles: %s)',
  { tags: ['long'] },
  async (bareHandles) => {
    const logger = recordingLogger()
    const cases = LISTENERS.flatMap((options) =>
      checksOf(options).flatMap((check) => ENDINGS.map((ending) => ({ options, check, ending }))),
    )
    const backends = await Promise.all(
      cases.map(async ({ options, check, ending }, at) => {
        const name = [options.type, options.tls?.fromProxy, check, ending && 'linger'].join(' ')
        const { listener } = await open({ ...options, name }, { logger, bareHandles })
        return {
          listener,
          text: `backend b${at}\n${ending}\nserver s 127.0.0.1:${listener.port} check inter 60s ${check}\n`,
        }
      }),
    )
    const file = `${authority.ca.cert}.cfg`
    const head = `global\nmaxconn 10\nmax-spread-checks 1s\nfrontend unused\nbind unix@${file}.sock\n`
    writeFileSync(file, head + backends.map(({ text }) => text).join(''))
    const haproxy = spawn('haproxy', ['-db', '-f', file], { stdio: 'ignore' })
    cleanup(() => haproxy.kill('SIGKILL'))
    // A check that sends nothing may reset its connection before the kernel has completed it.
    const arriving = backends.filter((_, at) => cases[at]!.check + cases[at]!.ending !== '')
    await until(() => {
      const pending = arriving.filter(({ listener: { counters } }) => counters.accepted === 0 || counters.open > 0)
      expect(pending.map(({ listener }) => listener.name)).toEqual([])
    })
    expect(logger.lines.map(({ fields }) => `${fields.listener}: ${fields.reason}`)).toEqual([])
  },
)
