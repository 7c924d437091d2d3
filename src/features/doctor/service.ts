import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import { isTooOld } from '../../cluster/oldest-peer.ts'
import * as rpc from '../../rpc/generated/doctor.ts'
import type { ServiceClient, ServiceDefinition } from '../../rpc/index.ts'
import { UnreachableError } from '../../rpc/services/transport.ts'
import { type Bundle, type BundlePart, bundleOf, encodePart, partBytesMax } from './bundle.ts'
import { diagnose } from './diagnose.ts'
import { overflowNotices, type QueueFacts } from './queues.ts'
import type { DoctorReport, ExaminedNode } from './report.ts'

/** Time limit of each node's response. It exceeds that of the node's probes. */
export const EXAMINE_MS_MAX = 20_000

const BETWEEN_NODES = { access: 'node', idempotent: true, deadlineMs: EXAMINE_MS_MAX } as const

export const DOCTOR_SERVICE: ServiceDefinition<rpc.DoctorRpc> = {
  proto: rpc.DOCTOR_PROTO,
  role: null,
  methods: { examine: BETWEEN_NODES, getBundlePart: BETWEEN_NODES },
}

export interface DoctorParts {
  doctors: Pick<ServiceClient<rpc.DoctorRpc>, 'on'>
  members(): readonly Member[]
  facts(): Promise<rpc.NodeFacts>
  /** Returns the notices about the whole cluster, which every node has alike. `checked` names the nodes that responded. */
  sharedNotices(checked: Promise<readonly string[]>): Promise<rpc.Notice[]>
  queues(): Promise<QueueFacts>
  space(): DoctorReport['space']
  bundlePart(): Promise<BundlePart>
  /** Returns the cluster's ranges, stores and feature gates. */
  clusterPart(): Promise<BundlePart>
  /** The machine's own clock. */
  wall: Pick<Clock, 'now'>
}

/** Serves this node's facts, and collects those of the cluster. */
export class Doctor implements rpc.DoctorRpc {
  readonly #parts: DoctorParts
  /** Concurrent calls share one examination, which bounds the rate of probes. */
  #examining: Promise<rpc.NodeFacts> | null = null

  constructor(parts: DoctorParts) {
    this.#parts = parts
  }

  async examine(): Promise<rpc.ExamineResponse> {
    const { facts, wall } = this.#parts
    const receivedMs = wall.now()
    this.#examining ??= facts().finally(() => {
      this.#examining = null
    })
    return { facts: await this.#examining, receivedMs, sentMs: wall.now() }
  }

  async getBundlePart({ bytesMax }: rpc.GetBundlePartRequest): Promise<rpc.BundlePart> {
    return { json: encodePart(await this.#parts.bundlePart(), bytesMax) }
  }

  async report(): Promise<DoctorReport> {
    const examined = Promise.all(this.#members().map((member) => this.#examineMember(member)))
    const checked = examined.then(
      (all) => all.flatMap(({ name, state }) => (state === 'checked' ? name : [])),
      () => [],
    )
    const [nodes, shared, queues] = await Promise.all([
      examined,
      this.#parts.sharedNotices(checked),
      this.#parts.queues(),
    ])
    const report = diagnose(nodes, [...shared, ...overflowNotices(queues)], this.#parts.wall.now())
    return { ...report, largestQueues: queues.largest, space: this.#parts.space() }
  }

  async bundle(): Promise<Bundle> {
    const { doctors, clusterPart, wall } = this.#parts
    const members = this.#members()
    const bytesMax = partBytesMax(members.length)
    // The report comes first, because a large response can stall a connection whose path drops large packets.
    const report = await this.report()
    const parts = members.map(async ({ id, name }) => {
      try {
        return { name, ...JSON.parse((await doctors.on(id).getBundlePart({ bytesMax })).json) }
      } catch (error) {
        if (error instanceof BrokerError) return { name, error: error.message }
        throw error
      }
    })
    const [cluster, nodes] = await Promise.all([clusterPart(), Promise.all(parts)])
    return bundleOf(report, cluster, nodes, wall.now())
  }

  #members(): Member[] {
    return this.#parts.members().filter(({ state }) => state !== 'left')
  }

  async #examineMember({ id, name, address, version, stopped }: Member): Promise<ExaminedNode> {
    const { doctors, wall } = this.#parts
    const node: ExaminedNode = {
      id,
      name,
      address,
      version,
      state: 'checked',
      error: null,
      clockAheadMs: 0,
      facts: null,
    }
    const calledMs = wall.now()
    try {
      const { facts, receivedMs, sentMs } = await doctors.on(id).examine({})
      // Neither message arrived before it was sent. Only what contradicts that is a difference of the clocks.
      const clockAheadMs = Math.round(Math.max(0, sentMs - wall.now()) + Math.min(0, receivedMs - calledMs))
      return { ...node, clockAheadMs, facts }
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      const isOlder = !(error instanceof UnreachableError) && isTooOld(node.version)
      return { ...node, state: stopped ? 'stopped' : isOlder ? 'older-release' : 'unreachable', error: error.message }
    }
  }
}
