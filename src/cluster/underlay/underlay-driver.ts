import { randomUUID } from 'node:crypto'
import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { resolveHost } from '../../base/net/resolve-host.ts'
import type { UnderlayDriverOptions } from './contract.ts'
import { type Address, type ClusterId, METADATA_BYTES_MAX, type Metadata, metadataBytes } from './core/index.ts'
import { AddressResolver, type Lookup } from './shell/address-resolver.ts'
import { type Endpoint, endpointOf, isLoopback } from './shell/addresses.ts'
import { checkExposure, checkOptions, checkSecrets, checkState } from './shell/check-options.ts'
import { ShellCounters } from './shell/counters.ts'
import { listenIp } from './shell/dns.ts'
import { findDuplicate } from './shell/duplicate-check.ts'
import { Keyring } from './shell/keyring.ts'
import { collectUnderlay } from './shell/metrics.ts'
import { AddressProber, type GossipProbe } from './shell/probe.ts'
import { Reachability } from './shell/reachability.ts'
import { bindSockets } from './shell/sockets.ts'
import { type SavedState, StateFile } from './shell/state-file.ts'
import { Transport } from './shell/transport.ts'
import { duplicateError, UnderlayLoop, type UnderlayRun } from './underlay-loop.ts'

/** Runs the SWIM membership protocol on real sockets, with encryption, DNS lookups and a state file. */
export class UnderlayDriver extends UnderlayLoop implements MetricSource {
  readonly #options: UnderlayDriverOptions
  readonly #counters = new ShellCounters()
  readonly #state: StateFile
  #transport: Transport | null = null
  #resolver: AddressResolver | null = null
  #prober: AddressProber | null = null
  #reachability: Reachability | null = null

  constructor(options: UnderlayDriverOptions) {
    const state = new StateFile(options.statePath)
    super(options, state)
    this.#options = options
    this.#state = state
  }

  /**
   * Binds the sockets and starts looking for other nodes. It resolves without waiting for a cluster to form. The
   * `cluster` property and the emitted notices show when one has formed.
   * @param prepare called after this node's new incarnation number is saved, and before other nodes learn of it. It
   * returns the metadata to gossip for this node, which replaces the metadata in the options.
   */
  async start(prepare?: (incarnation: number) => Promise<Metadata>): Promise<void> {
    assert(this.core === null, 'The underlay can only be started once')
    const seeds = checkOptions(this.#options)
    const ip = await listenIp(this.#options.host, this.#options.resolve ?? resolveHost)
    checkExposure(ip, this.#options)
    const saved = checkState(this.#state.read(), this.#options)
    const keyring = await Keyring.derive(this.#options.secrets)
    await this.#refuseDuplicate(saved, seeds, ip, keyring)
    const incarnation = this.nextIncarnation(saved)
    const metadata = (await prepare?.(incarnation)) ?? this.#options.metadata
    assert(metadataBytes(metadata) <= METADATA_BYTES_MAX, 'Metadata must fit into 512 bytes')
    const sockets = await bindSockets(ip, this.#options.port)
    try {
      const resolver = new AddressResolver(this.#options, seeds, sockets, saved.reachedIp)
      this.#resolver = resolver
      const { clock } = this.#options
      const run: UnderlayRun = {
        address: await resolver.first(),
        ephemeralPort: this.#options.port === 0,
        exposed: !isLoopback(ip),
        metadata,
        connect: (gossip) => {
          const datagram = (from: Address, bytes: Uint8Array) => {
            if (!this.#prober!.receive(bytes)) gossip.datagram(from, bytes)
          }
          const handlers = { ...gossip, datagram }
          this.#transport = new Transport({ clock, counters: this.#counters, sockets, keyring, handlers })
          this.#prober = new AddressProber(this.#transport, clock)
          return this.#transport
        },
        lookup: (done) => void this.#lookup(resolver).then(done),
        freshClusterId: () => randomUUID() as string as ClusterId,
      }
      this.run(run, () => {
        this.#logListening(ip, keyring.encrypts)
        this.#reachability = this.#watchReachability(resolver)
      })
    } catch (error) {
      sockets.udp.close()
      sockets.tcp.close()
      throw error
    }
  }

  /**
   * Replaces the secrets. The first encrypts, and all decrypt. To rotate, apply each step on all nodes: append the new
   * secret, move it to the front, then remove the old one.
   */
  async setSecrets(secrets: readonly string[]): Promise<void> {
    checkSecrets(secrets)
    const transport = this.#transport
    assert(this.core !== null && transport !== null, 'Secrets can only be changed while the underlay is running')
    const before = transport.keyring
    if (secrets.length > 0 !== before.encrypts)
      throw new BrokerError('CONFIG_INVALID', 'cluster.secret cannot be set or removed while the node runs')
    transport.keyring = await Keyring.derive(secrets, before)
  }

  setSeeds(seeds: readonly string[]): void {
    assert(this.#resolver !== null, 'Seeds can only be changed after the underlay has started')
    this.#resolver.seeds = checkOptions({ ...this.#options, seeds })
    this.seedsChanged(seeds)
  }

  /** See {@link AddressResolver.addressesOf}. */
  async addressesOf(endpoint: Endpoint): Promise<Address[]> {
    return (await this.#resolver?.addressesOf(endpoint)) ?? []
  }

  collect(sink: MetricSink): void {
    if (this.core !== null) collectUnderlay(this.core, this.#counters, sink)
  }

  /** See {@link AddressProber.probe}. */
  probe(address: Address): Promise<GossipProbe> {
    assert(this.#prober !== null, 'The underlay cannot probe before it has started')
    return this.#prober.probe(address, { clusterName: this.#options.clusterName, clusterId: this.cluster?.id ?? '' })
  }

  /** What is wrong with the paths to the seeds and the members, as sentences for an operator. */
  get networkFaults(): readonly string[] {
    return this.#reachability?.faults ?? []
  }

  protected override closing(): void {
    this.#reachability?.stop()
    this.#prober?.close()
  }

  #watchReachability(resolver: AddressResolver): Reachability {
    const { clusterName, clock, log } = this.#options
    const { id: sender, generation } = this.self
    return new Reachability({
      core: this.core!,
      resolver,
      probe: (address) => this.probe(address),
      isReachedBy: (peer, address) =>
        this.#prober!.isReachedBy(peer, address, {
          clusterName,
          clusterId: this.cluster?.id ?? '',
          sender,
          generation,
        }),
      keep: (address) => {
        if (!resolver.isAutoDetected) return
        resolver.reachedIp = endpointOf(address).host
        this.saveReachedIp(resolver.reachedIp)
        if (address !== this.self.address) this.step({ type: 'update', address })
      },
      clusterName,
      clock,
      log,
    })
  }

  /**
   * Throws if a running cluster member has this node's id, which means that this data directory is a copy of that
   * member's.
   */
  async #refuseDuplicate(saved: SavedState, seeds: readonly Endpoint[], ip: string, keyring: Keyring): Promise<void> {
    if (saved.cluster === null || saved.peers.length + seeds.length === 0) return
    const { clusterName, hostId, clock, random, port } = this.#options
    const sockets = await bindSockets(ip, port)
    const resolver = new AddressResolver(this.#options, seeds, sockets, saved.reachedIp)
    // Choose the nodes to contact when checking that no running member has this node's id. Prefer the peers remembered
    // from the last run. Without any such peers, resolve the seed addresses, which may be slow because of DNS.
    const [ownAddress, contacts] = await Promise.all([
      resolver.first(),
      saved.peers.length > 0 ? saved.peers : resolver.seedsWithTimeout(),
    ]).catch((error) => {
      sockets.udp.close()
      sockets.tcp.close()
      throw error
    })
    const address = await findDuplicate({
      clusterName,
      clusterId: saved.cluster.id,
      hostId,
      generation: 1 + random.below(4_096),
      ownAddress,
      contacts,
      sockets,
      keyring,
      counters: this.#counters,
      clock,
    })
    if (address !== null) throw duplicateError(hostId, address)
  }

  async #lookup(resolver: AddressResolver): Promise<Lookup> {
    const found = await resolver.lookup()
    this.#counters.lookupsFailed += found.missing.length
    return found
  }

  #logListening(ip: string, encrypted: boolean): void {
    const { log, clusterName } = this.#options
    const { address } = this.self
    const how = encrypted ? ', encrypted' : ''
    log.info(
      { address, clusterName, encrypted },
      `Listening for gossip of cluster "${clusterName}" on ${address}, UDP and TCP${how}`,
    )
    if (encrypted || isLoopback(ip)) return
    log.warn(
      { address },
      'Gossip is not encrypted: anyone who can reach this port can impersonate a node; set cluster.secret',
    )
  }
}
