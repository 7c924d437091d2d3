import { rmSync } from 'node:fs'
import { connectAsync } from 'mqtt'
import { beforeAll, expect, test } from 'vitest'
import type { MemberList } from '../../../src/cluster/member-list.ts'
import type { ServiceInstance } from '../../../src/rpc/index.ts'
import { runCli, spawnCli } from '../../modules/cli/run-cli.ts'
import { at } from '../../modules/cluster/underlay/shell/real-cluster.ts'
import { Authority } from '../../modules/mqtt/listener/harness.ts'
import { builtMain } from '../../support/build.ts'
import { facts, using } from '../../support/fleet.ts'
import { freePorts } from '../../support/free-ports.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

beforeAll(async () => {
  await builtMain()
})

test('three nodes with one seed form a cluster and report the same members', async () => {
  await using(async (fleet) => {
    const nodes = await fleet.star(3, ['--set', 'node.zone=here', '--set', 'cluster.secret=hush'])
    await fleet.agreed()
    await fleet.replicated(3)
    // A stalled node is suspected, and the lists differ until all have received its refutation.
    const first = await until(async () => {
      const outputs = await Promise.all(nodes.map((node) => node.run('members', '--json')))
      expect(outputs.map(({ code, stderr }) => `${code}${stderr}`)).toEqual(['0', '0', '0'])
      const [list, ...others] = outputs.map(({ stdout }) => JSON.parse(stdout) as MemberList)
      for (const other of others) expect(facts(other)).toEqual(facts(list!))
      expect(list!.members.map(({ state }) => state)).toEqual(['alive', 'alive', 'alive'])
      return list!
    })
    expect(first.cluster).toEqual({ name: 'flockmq', id: expect.any(String) })
    expect(first.members.map(({ name }) => name)).toEqual(['n1', 'n2', 'n3'])
    expect(first.members[1]).toMatchObject({
      address: nodes[1]!.address,
      state: 'alive',
      zone: 'here',
      self: false,
      roles: ['mqtt', 'dist', 'inbox', 'retain', 'api'],
    })
    expect(first.members[0]!.self).toBe(true)
    for (const { rpc } of first.members) expect(rpc).toMatch(/^127\.0\.0\.1:\d+$/)

    const table = await until(async () => {
      const { stdout } = await nodes[2]!.run('members')
      expect(stdout).toMatch(/^cluster flockmq \([0-9a-f-]{36}\): 3 known, 3 alive/)
      return stdout
    })
    expect(table).toMatch(new RegExp(`^n1 +[0-9a-f]{8} +alive +\\d+s +${nodes[0]!.address} `, 'm'))
    expect(table).toMatch(/^n3\* /m)
    const statusText = async () => (await nodes[1]!.run('status')).stdout
    await until(async () => expect(await statusText()).toMatch(/^ {2}cluster {4}flockmq \(\S+\), 3 members, 3 alive$/m))
    for (const node of nodes) {
      await until(async () => expect(await node.metric('flockmq_cluster_hosts', 'state="alive"')).toBe(3))
      await until(async () => expect(await node.metric('flockmq_overlay_hosts')).toBe(2))
    }
    // Any node can return the status of any other, over an authenticated link.
    for (const { id, name } of first.members) {
      const status = { name, hostId: id, health: { ready: true }, cluster: { members: 3 } }
      await until(async () => expect(await nodes[0]!.get(`/api/v1/members/${id}`)).toMatchObject({ status }))
    }
    await until('two links', async () => (await nodes[0]!.metric('flockmq_rpc_links', 'state="open"')) >= 2)
    // The secret appears in no output.
    for (const node of nodes) expect(`${node.output}${table}`).not.toContain('hush')
  })
})

test('each node discovers the services of all nodes, their addresses, and their removal', async () => {
  await using(async (fleet) => {
    const nodes = await fleet.star(3, ['--set', 'node.zone=here'])
    const [first, second, third] = nodes as [NodeProcess, NodeProcess, NodeProcess]
    await fleet.waitUntilFormed()
    const instances = async (node: NodeProcess, service: string) => {
      const { services } = (await node.get('/api/v1/services')) as { services: Record<string, ServiceInstance[]> }
      return services[service]!
    }
    for (const service of ['mqtt', 'dist', 'inbox', 'retain']) {
      for (const node of nodes) {
        await until(`three of ${service}`, async () => (await instances(node, service)).length === 3)
      }
    }
    const { members } = await first.members()
    const found = await instances(second, 'dist')
    expect(found.map(({ node, address }) => `${node} ${address}`).sort()).toEqual(
      members.map(({ id, rpc }) => `${id} ${rpc}`).sort(),
    )
    expect(found[0]).toMatchObject({ service: 'dist', tags: ['zone=here'], draining: false, weight: 1 })
    await third.kill('SIGTERM')
    await until('one has gone', async () => (await instances(first, 'dist')).length === 2)
  })
})

test('three nodes with one list of seeds and cluster.expect found one cluster together', async () => {
  await using(async (fleet) => {
    const ports = await freePorts(3)
    const seeds = ports.flatMap((port) => ['--seed', at(port)])
    for (const port of ports) fleet.add([...seeds, '--set', 'cluster.expect=3', '--set', `cluster.port=${port}`])
    const [first, second, third] = fleet.nodes as [NodeProcess, NodeProcess, NodeProcess]
    await Promise.all([first.start(), second.start()])
    const waiting = await first.run('members')
    expect(waiting).toMatchObject({ code: 4, stdout: expect.stringContaining('not formed yet') })
    expect(await first.run('ranges')).toMatchObject({ code: 4, stdout: expect.stringMatching(/^0 ranges/) })
    const ready = await fetch(`${first.api}/readyz`)
    expect(ready.status).toBe(503)
    expect(await ready.text()).toMatch(/Waiting for 3 nodes that all see each other; this one sees [12]/)
    expect(first.output).toMatch(/^started .*\nnot ready {2}/m)
    await third.start()
    await fleet.waitUntilFormed()
    const founders = fleet.nodes.filter(({ output }) => output.includes('Founded cluster'))
    expect(founders).toHaveLength(1)
    await until('it is ready', async () => (await fetch(`${first.api}/readyz`)).status === 200)
  })
})

test('the seed founds the cluster in any start order, and rejoins with its own or an empty data directory', async () => {
  await using(async (fleet) => {
    const [port] = await freePorts(1)
    const others = [fleet.add(['--seed', at(port!)]), fleet.add(['--seed', at(port!)])]
    await Promise.all(others.map((node) => node.start()))
    expect(await others[0]!.members()).toMatchObject({ cluster: { id: null } })
    const seed = fleet.add(['--set', `cluster.port=${port}`])
    await seed.start()
    const [before] = await fleet.agreed()
    await fleet.replicated(3)

    await seed.kill()
    await seed.start()
    const [after] = await fleet.agreed()
    expect(after!.cluster).toEqual(before!.cluster)

    // The replacement has the same address but no seeds. It founds its own cluster, and dissolves it when it meets the
    // others.
    await seed.kill()
    rmSync(seed.data, { recursive: true })
    await seed.start()
    const [last] = await fleet.waitUntilFormed()
    expect(last!.cluster).toEqual(before!.cluster)
    expect((await seed.members()).members.find(({ self }) => self)!.id).not.toBe(
      before!.members.find(({ name }) => name === seed.name)!.id,
    )
  })
})

test('a killed node is declared dead, and rejoins as the same member', async () => {
  await using(async (fleet) => {
    const [first, second, killed] = (await fleet.star(3)) as [NodeProcess, NodeProcess, NodeProcess]
    await fleet.waitUntilFormed()
    const before = (await first.sees(killed))!
    await killed.kill('SIGKILL')
    // The time to detection is checked in simulated time: see test/modules/cluster/underlay/simulation.test.ts.
    await until('known dead', async () => {
      const seen = await Promise.all([first.sees(killed), second.sees(killed)])
      return seen.every((member) => member!.state === 'dead')
    })
    await until(() => expect(first.output).toContain(`Node n3 at ${before.address} is dead`))

    expect((await first.get(`/api/v1/members/${before.id}`)) as object).toMatchObject({ code: 'TIMEOUT' })

    await killed.start()
    await fleet.waitUntilFormed()
    await until('its links are found again', async () => {
      const { status } = (await first.get(`/api/v1/members/${before.id}`)) as { status?: object }
      return status !== undefined
    })
    const after = (await first.sees(killed))!
    expect(after.id).toBe(before.id)
    expect(after.incarnation).toBeGreaterThan(before.incarnation)
    expect((await first.members()).members).toHaveLength(3)
  })
})

test('a clean stop is announced immediately and logs no warning on the peer', async () => {
  await using(async (fleet) => {
    const [first, paused] = (await fleet.star(2)) as [NodeProcess, NodeProcess]
    await fleet.waitUntilFormed()
    const { address } = (await first.sees(paused))!
    await until('the link is open', async () => first.output.includes('Connected to node n2'))
    // A node that stalls while it starts may be suspected, so only what follows the stop counts.
    const changesTo = (state: string) => first.metric('flockmq_cluster_state_changes_total', `state="${state}"`)
    const failures = () => Promise.all(['suspect', 'dead'].map(changesTo))
    const failuresBefore = await failures()
    const loggedChars = first.output.length
    expect(await paused.kill('SIGTERM')).toMatchObject({ code: 0, stderr: '' })
    await until('it is known to have stopped', async () => (await first.sees(paused))!.state === 'dead')
    await until(() =>
      expect(first.output).toContain(`Node n2 at ${address} stopped cleanly and is expected to restart`),
    )
    expect(await failures()).toEqual(failuresBefore)
    expect(await first.metric('flockmq_cluster_hosts', 'state="dead"')).toBe(0)
    expect(await first.metric('flockmq_cluster_hosts', 'state="stopped"')).toBe(1)
    expect(await first.sees(paused)).toMatchObject({ stopped: true })
    expect((await first.run('members')).stdout).toMatch(/^n2 +\S+ +stopped /m)
    expect((await first.run('status')).stdout).toContain('2 members, 1 alive, 1 stopped')
    const late = fleet.add(['--seed', first.address])
    await late.start()
    await until('a later member knows of the stop', async () => (await late.sees(paused))?.stopped === true)
    // With the Raft link's backoff, 15 failed attempts take longer than the delay of the warning.
    const attempts = () => first.metric('flockmq_rpc_attempts_failed_total', 'kind="raft"')
    await until('the link has been down for more than 5 s', async () => (await attempts()) >= 15)
    expect(first.output).toContain('Connection to node n2 closed')
    expect(first.output.slice(loggedChars)).not.toContain('Cannot connect to node')
  })
})

test('a paused node is suspected, refutes that, and stays a member', async () => {
  await using(async (fleet) => {
    const [first, still] = (await fleet.star(3)) as [NodeProcess, NodeProcess]
    await fleet.waitUntilFormed()
    const { incarnation } = (await first.sees(still))!
    still.signal('SIGSTOP')
    // A suspicion can last as little as 3 s, so a late poll finds the node dead.
    await until('suspected', async () => (await first.sees(still))!.state !== 'alive')
    still.signal('SIGCONT')
    expect(await first.metric('flockmq_cluster_state_changes_total', 'state="suspect"')).toBeGreaterThan(0)
    await until('alive again', async () => {
      const seen = (await first.sees(still))!
      return seen.state === 'alive' && seen.incarnation > incarnation
    })
    await fleet.waitUntilFormed()
  })
})

test('a node with the wrong secret cannot join, and its packets are counted', async () => {
  await using(async (fleet) => {
    const right = fleet.add(['--set', 'cluster.secret=right,old'])
    await right.start()
    const wrong = fleet.add(['--seed', right.address, '--set', 'cluster.secret=wrong'])
    const old = fleet.add(['--seed', right.address, '--set', 'cluster.secret=old,right'])
    const none = fleet.add(['--seed', right.address])
    await Promise.all([wrong.start(), old.start(), none.start()])
    const refused = (reason: string) => right.metric('flockmq_cluster_packets_refused_total', `reason="${reason}"`)
    await until('both counted', async () => (await refused('undecryptable')) > 0 && (await refused('plain')) > 0)
    await until('the key ring accepts the old secret', async () => (await right.sees(old))?.state === 'alive')
    expect((await right.members()).members.map(({ name }) => name)).toEqual(['n1', 'n3'])
    expect(right.output).toContain('they are encrypted with another cluster.secret')
    for (const node of [wrong, none]) {
      expect(await node.run('members')).toMatchObject({ code: 4 })
      expect(node.output).toContain(`Waiting for a member of cluster "flockmq" at ${right.address}`)
    }
  })
})

test('with mutual TLS, a node with a certificate from another CA cannot make calls', async () => {
  const [own, foreign] = [new Authority(), new Authority('Other CA')]
  try {
    await using(async (fleet) => {
      const tls = (authority: Authority, name: string) => {
        const { cert, key } = authority.issue(name, `/CN=${name}`)
        const files = { cert, key, ca: authority.ca.cert }
        return Object.entries(files).flatMap(([option, file]) => ['--set', `rpc.tls.${option}=${file}`])
      }
      const first = fleet.add(tls(own, 'n1'))
      await first.start()
      const second = fleet.add(['--seed', first.address, ...tls(own, 'n2')])
      const outsider = fleet.add(['--seed', first.address, ...tls(foreign, 'n3')])
      await Promise.all([second.start(), outsider.start()])
      await fleet.waitUntilFormed()
      const statusOf = async (target: NodeProcess) => {
        const { id } = (await first.sees(target))!
        return (await first.get(`/api/v1/members/${id}`)) as { status?: object; code?: string }
      }
      // Gossip lists a node before its RPC link has opened.
      await until(async () => expect(await statusOf(second)).toMatchObject({ status: { name: 'n2' } }))
      expect(await statusOf(outsider)).toMatchObject({ code: expect.stringMatching(/TIMEOUT|UNAVAILABLE/) })
    })
  } finally {
    own.remove()
    foreign.remove()
  }
})

test('the member list can be watched', async () => {
  await using(async (fleet) => {
    const [node] = (await fleet.star(1)) as [NodeProcess]
    const watching = await spawnCli(['members', '--watch', '--data', node.data])
    await watching.waitFor(/(^cluster .*\nNAME .*\nn1\* .*\n){2}/m)
    await node.kill()
    // The node may stop either before or during the next request.
    expect(await watching.finished).toMatchObject({ stderr: expect.stringMatching(/^flockmq: (No|Cannot) [^\n]+\n$/) })
  })
})

test('seeds reach a background node, and a port conflict between two default nodes is explained', async () => {
  await using(async (fleet) => {
    const first = fleet.add()
    await first.start()
    const second = fleet.add()
    const taken = ['--set', `cluster.port=${first.address.split(':')[1]}`, '--set', 'api.port=0']
    const refused = await runCli(['start', '--data', second.data, ...taken])
    expect(refused).toMatchObject({ code: 1, stdout: expect.not.stringContaining('ready') })
    expect(refused.stderr).toMatch(/^flockmq: Cannot listen on 127\.0\.0\.1.*in use.*cluster\.port\n$/)
    const ports = ['api', 'cluster', 'rpc', 'mqtt.listeners.tcp', 'mqtt.listeners.ws'].flatMap((key) => [
      '--set',
      `${key}.port=0`,
    ])
    const args = ['--seed', first.address, '--set', 'node.name=n2']
    const started = await runCli(['start', '--daemon', '--data', second.data, ...ports, ...args])
    expect(started).toMatchObject({ code: 0, stderr: '' })
    try {
      await until('the second is a member', async () => (await first.sees(second))?.state === 'alive')
    } finally {
      expect((await second.run('stop')).code).toBe(0)
    }
  })
})

test('a fresh single-node cluster dissolves into an older one, unless it holds user data', async () => {
  await using(async (fleet) => {
    const older = fleet.add()
    await older.start()
    const { cluster } = await older.members()
    const [fresh, used] = [fleet.add(), fleet.add(['--set', 'store.engine=auto'])]
    await Promise.all([fresh.start(), used.start()])
    const { port } = new URL(`mqtt://${used.listener('tcp')}`)
    const client = await connectAsync(`mqtt://127.0.0.1:${port}`)
    await client.publishAsync('kept', 'for later', { retain: true, qos: 1 })
    await client.endAsync()
    const own = (await used.members()).cluster
    for (const node of [fresh, used]) {
      await node.kill('SIGTERM')
      node.args = [...node.args, '--seed', older.address]
    }
    await fresh.start()
    await until('dissolved into the older one', async () => (await fresh.members()).cluster.id === cluster.id)
    await until('a member of the older one', async () => (await older.sees(fresh))?.state === 'alive')
    await used.start()
    await until('refused', async () => used.output.includes('Another cluster named "flockmq"'))
    expect((await used.members()).cluster).toEqual(own)
    expect(await older.sees(used)).toBeUndefined()
  })
})
