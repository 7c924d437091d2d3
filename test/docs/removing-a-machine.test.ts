/** Follows docs/security/incidents.md#removing-a-machine on the tutorial's cluster, and tries the old secrets before and afterwards. */
import { once } from 'node:events'
import { cpSync, readFileSync } from 'node:fs'
import { connect as connectHttp2 } from 'node:http2'
import { connect as connectTls } from 'node:tls'
import mqtt from 'mqtt'
import { describe, expect, test } from 'vitest'
import { type Host, Hosts, type TutorialCluster, tutorialCluster, usingHosts } from '../support/hosts.ts'
import { fetchTrusting } from '../support/https.ts'
import { blocksOf, Terminal } from './run-page.ts'

interface Secrets extends Omit<TutorialCluster, 'nodes'> {
  secret: string
  storedToken: string
  ticket: Buffer
}

/** Returns whether each secret gives access to a node. */
async function accessTo(host: Host, { ca, token, storedToken, secret, password, ticket }: Secrets) {
  const downloadsBackup = async (bearer: string) => {
    const headers = { authorization: `Bearer ${bearer}` }
    const response = await fetchTrusting(ca)(`${host.api}/api/v1/backup`, { headers })
    await response.arrayBuffer()
    expect([200, 401]).toContain(response.status)
    return response.ok
  }
  const client = await mqtt
    .connectAsync(host.mqttUrl, { ca, username: 'admin', password, protocolVersion: 5, reconnectPeriod: 0 })
    .catch((error) => void expect(error.code).toBe(0x86))
  await client?.endAsync()
  const socket = connectTls({ host: host.address, port: 8883, servername: 'localhost', ca, session: ticket })
  await once(socket, 'secureConnect')
  const isResumed = socket.isSessionReused()
  socket.destroy()
  return {
    token: await downloadsBackup(token),
    storedToken: await downloadsBackup(storedToken),
    grpcToken: await callsGrpc(host, ca, token),
    grpcSecret: await callsGrpc(host, ca, secret),
    password: client !== undefined,
    ticket: isResumed,
  }
}

async function callsGrpc({ address }: Host, ca: string, bearer: string): Promise<boolean> {
  const session = connectHttp2(`https://${address}:7947`, { servername: 'localhost', ca })
  const call = session.request({
    ':method': 'POST',
    ':path': '/flockmq.mqtt.v1.Mqtt/ListClients',
    'content-type': 'application/grpc',
    authorization: `Bearer ${bearer}`,
  })
  const [headers] = await once(call.end(Buffer.alloc(5)).resume(), 'response')
  session.close()
  const unauthenticated = '16'
  return headers['grpc-status'] !== unauthenticated
}

async function ticketFrom({ address }: Host, ca: string): Promise<Buffer> {
  const socket = connectTls({ host: address, port: 8883, servername: 'localhost', ca })
  const [ticket] = await once(socket.resume(), 'session')
  socket.destroy()
  return ticket
}

async function followPage(hosts: Hosts, terminals: Terminal[]): Promise<void> {
  const section = readFileSync('docs/security/incidents.md', 'utf8').split('\n## Removing a machine\n')[1]!
  const [prepare, restart, review] = blocksOf(section)
  const { nodes, ...first } = await tutorialCluster(hosts)
  const [alpha, beta, gamma] = nodes
  const expectAccess = async (secrets: Secrets, isGranted: boolean) => {
    for (const host of [beta, gamma]) {
      expect(Object.entries(await accessTo(host, secrets)).filter(([, each]) => each !== isGranted)).toEqual([])
    }
  }
  const secretsOf = async (host: Host, password: string, tokenName: string): Promise<Secrets> => ({
    ca: first.ca,
    password,
    token: host.read('api-token').trim(),
    secret: host.read('cluster-secret').trim(),
    storedToken: (await host.ok('tokens', 'create', tokenName, '--role', 'admin')).trim(),
    ticket: await ticketFrom(host, first.ca),
  })
  const old = await secretsOf(alpha, first.password, 'unknown')
  const delta = hosts.named('delta')
  await alpha.ok('invite', 'delta', '--out', delta.path('old.invite'))
  await expectAccess(old, true)

  for (const host of [beta, gamma]) {
    const env = { FLOCKMQ_CONFIG: host.path('flockmq.yml') }
    terminals.push(await Terminal.open({ prefix: hosts.network.prefix(host.index), env }))
    await terminals.at(-1)!.run(`cd '${host.directory}'`)
  }
  const { stdout, stderr } = await terminals[0]!.run(prepare!.content)
  expect(stdout + stderr).toContain('docs/security/incidents.md')
  cpSync(beta.path('rotation'), gamma.path('rotation'), { recursive: true })
  beta.write('tls-ca-key.pem', alpha.read('tls-ca-key.pem'))
  for (const round of ['round-1', 'round-2', 'round-3']) {
    for (const terminal of terminals) await terminal.run(restart!.content.replace('round-1', round))
  }
  expect((await terminals[0]!.run(review!.content)).stdout).toContain('unknown')
  await beta.ok('tokens', 'delete', 'unknown')

  await expectAccess(old, false)
  await expectAccess(await secretsOf(beta, /\bfmq\w{24}\b/.exec(stdout)![0], 'new'), true)
  await delta.boot('--join', 'old.invite')
  await delta.logged(/another cluster\.secret/)
  expect(await beta.ok('members')).not.toContain('delta')
  await delta.wipe('everything')
  await delta.join(beta)
  await delta.status(/tolerates +1/)
}

describe.skipIf(Hosts.unavailableReason())('removing a machine', () => {
  test("ends the first host's access, and the cluster can still grow", { tags: ['long'], timeout: 900_000 }, () =>
    usingHosts(
      async (hosts) => {
        const terminals: Terminal[] = []
        // The page starts daemons, which the hosts do not know.
        await followPage(hosts, terminals).finally(() =>
          Promise.all(terminals.map((terminal) => terminal.run('flockmq stop || true'))),
        )
      },
      { names: ['alpha', 'beta', 'gamma', 'delta'] },
    ),
  )
})
