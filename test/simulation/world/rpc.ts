import { BrokerError } from '../../../src/base/errors.ts'
import type { LinkTransport, WireEvents } from '../../../src/rpc/link/transport.ts'
import { createPeers } from '../../../src/rpc/node.ts'
import type { LinkedPeers } from '../../../src/rpc/peers/peers.ts'
import type { Handler } from '../../../src/rpc/services/method.ts'
import { typesOf, withDefaults } from '../../../src/rpc/services/schema.ts'
import { type ServiceTransport, UnreachableError } from '../../../src/rpc/services/transport.ts'
import type { NodeRpc } from '../../../src/runtime/links.ts'
import type { NetworkPort } from '../../../src/runtime/ports.ts'
import { secretOf } from '../../modules/rpc/link/sim-links.ts'
import type { Machine } from './node.ts'
import { notSimulated } from './setup.ts'
import type { BrokerWorld } from './world.ts'

const DRAIN_STEP_MS = 10
const CALL_DELAY_MS = 1

export interface SimRpc extends NodeRpc {
  readonly peers: LinkedPeers
  /** The gRPC methods that the node serves, by path. */
  readonly handlers: Map<string, Handler>
  endListening(): void
}

/** Opens a node's RPC port on the simulated network. It has no certificates, and no operator calls it. */
export function openSimRpc(
  it: BrokerWorld,
  machine: Machine,
  ...[config, parts]: Parameters<NetworkPort['rpc']>
): SimRpc {
  const { wires, world } = it
  const { process, budget, rpcAddress } = machine
  const { clock } = parts
  const peers = createPeers(
    { ...parts, cluster: config.cluster.name, defer: process.defer(), busyMs: () => process.loop?.busyMs ?? 0 },
    secretOf(world, 'secret'),
    guardedTransport(wires.transport(rpcAddress), machine),
  )
  const endListening = wires.listen(rpcAddress, (wire) => guarded(peers.accept(budget?.wire(wire) ?? wire), machine))
  const handlers = new Map<string, Handler>()
  const ignore = () => {}
  return {
    peers,
    handlers,
    endListening,
    port: config.rpc.port,
    protections: ['plain'],
    transport: { unary: unaryCalls(it, machine), stream: notSimulated },
    expose: ({ path }, handler) => void handlers.set(path, handler),
    stopServices: () => handlers.clear(),
    async drain(msMax) {
      const endMs = clock.monotonic() + msMax
      while (!peers.drain() && clock.monotonic() < endMs)
        await new Promise<void>((resolve) => void clock.after(DRAIN_STEP_MS, resolve))
    },
    close() {
      peers.close()
      // The machine stays up, so every peer learns that its connection has closed.
      wires.reset(rpcAddress)
      endListening()
    },
    health: () => [],
    probe: notSimulated,
    refreshCertificates: notSimulated,
    useTls: notSimulated,
    useApiCertificate: notSimulated,
    setTokens: notSimulated,
    useStoredTokens: notSimulated,
    collect: ignore,
    disconnect: ignore,
    closeOutdated: ignore,
    setServing: ignore,
    useTenants: ignore,
    useAudit: ignore,
  }
}

/** Carries gRPC calls unencoded, but with the defaults of omitted fields. A call across a cut runs into its deadline. */
function unaryCalls(it: BrokerWorld, from: Machine): ServiceTransport['unary'] {
  return (member, method, sent, { deadlineMs }) =>
    new Promise((resolve, reject) => {
      const [respond, fail] = [from.process.guard(resolve), from.process.guard(reject)]
      const to = it.up.find(({ hostId }) => hostId === member.id)
      const handler = to?.node?.rpc?.handlers.get(method.path)
      if (to === undefined || handler === undefined) return reject(new UnreachableError(member, 'connection refused'))
      const carry = (arrive: () => void) =>
        it.world.clock.after(CALL_DELAY_MS, () => it.reach(from.gossipAddress, to.gossipAddress) && arrive())
      const types = typesOf(method)
      const request = withDefaults(types.request, sent)
      const serve = async () =>
        handler(request, { caller: null, from: from.hostId, deadlineMs, signal: new AbortController().signal })
      const arrived = () =>
        serve().then(
          (response) => carry(() => respond(withDefaults(types.response, response as object))),
          (error) => carry(() => fail(error)),
        )
      carry(to.process.guard(arrived))
      it.world.clock.after(deadlineMs, () => fail(new BrokerError('TIMEOUT', `Node ${member.name} did not respond`)))
    })
}

/** Delivers network events only while the process that they were meant for is alive. */
function guarded(events: WireEvents, { process, budget }: Machine): WireEvents {
  return {
    packet: process.guard((bytes) => {
      budget?.chargeFrame(bytes)
      events.packet(bytes)
    }),
    closed: process.guard((reason) => events.closed(reason)),
  }
}

function guardedTransport(transport: LinkTransport, machine: Machine): LinkTransport {
  return {
    dial: (target, events) => {
      const connected = machine.process.guard(() => events.connected())
      const wire = transport.dial(target, { ...guarded(events, machine), connected })
      return machine.budget?.wire(wire) ?? wire
    },
  }
}
