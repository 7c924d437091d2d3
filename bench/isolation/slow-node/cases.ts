/** The faults of the `slow-node` benchmark. Each hits the first node, which leads the range that the case names. */
import type { Network } from '../../../test/support/network.ts'
import type { SlowDisk } from '../../../test/support/slow-disk.ts'

/** What a case can change. */
export interface Controls {
  nodes: number
  /** Limits the first node's CPU time. Null removes the limit. */
  limitCpu(cores: number | null): void
  disk: SlowDisk
  /** Null unless the case asks for namespaces. */
  network: Network | null
}

export interface Case {
  about: string
  leads: 'inbox' | 'retain'
  /** Whether the nodes run in network namespaces. They cannot read their CPU quota there. */
  namespaces: boolean
  /** Whether the load is as high as the cluster allows, instead of a few hundred messages per second. */
  saturates: boolean
  /** The nodes whose clients are measured. By default, all but the first. */
  measured?: readonly number[]
  /** Injects the fault, and returns the function that ends it. */
  inject(controls: Controls): () => void
}

type Link = [from: number, to: number]

function linksAmong(nodes: number, isChosen: (from: number, to: number) => boolean): Link[] {
  const all = Array.from({ length: nodes }, (_, index) => index)
  return all.flatMap((from) => all.flatMap((to): Link[] => (from !== to && isChosen(from, to) ? [[from, to]] : [])))
}

function slowLinks(delayMs: number, lossPercent: number, ofAllNodes = false): Case['inject'] {
  return ({ nodes, network }) => {
    const links = linksAmong(nodes, (from, to) => ofAllNodes || from === 0 || to === 0)
    for (const link of links) network!.slow(...link, delayMs, lossPercent)
    return () => {
      for (const link of links) network!.mend(...link)
    }
  }
}

function limitedCpu(cores: number): Case['inject'] {
  return ({ limitCpu }) => {
    limitCpu(cores)
    return () => limitCpu(null)
  }
}

const ON_LOOPBACK = { leads: 'inbox', namespaces: false, saturates: false } as const
const IN_NAMESPACES = { leads: 'inbox', namespaces: true, saturates: false } as const

export const CASES: Record<string, Case> = {
  cpu: {
    ...ON_LOOPBACK,
    about: 'the leader of inbox gets a tenth of a core',
    saturates: true,
    inject: limitedCpu(0.1),
  },
  'cpu-unknown': {
    ...IN_NAMESPACES,
    about: 'the same, but the node cannot read its quota',
    saturates: true,
    inject: limitedCpu(0.1),
  },
  starved: { ...ON_LOOPBACK, about: 'the leader of inbox gets 2 % of a core', inject: limitedCpu(0.02) },
  delay: { ...IN_NAMESPACES, about: "150 ms each way on the links of inbox's leader", inject: slowLinks(150, 0) },
  'delay-retain': {
    ...IN_NAMESPACES,
    about: 'the same on the leader of retain',
    leads: 'retain',
    inject: slowLinks(150, 0),
  },
  loss: { ...IN_NAMESPACES, about: "15 % packet loss on the links of inbox's leader", inject: slowLinks(0, 15) },
  disk: {
    ...ON_LOOPBACK,
    about: "the syncs of inbox's leader take 300 ms",
    inject: ({ disk }) => {
      disk.setDelay(300)
      return () => disk.setDelay(0)
    },
  },
  cut: {
    ...IN_NAMESPACES,
    about: "the link between inbox's leader and one other node is cut; measures the clients of both",
    measured: [0, 1],
    inject: ({ nodes, network }) => {
      const links = linksAmong(nodes, (from, to) => from + to === 1)
      for (const link of links) network!.cut(...link)
      return () => {
        for (const link of links) network!.mend(...link)
      }
    },
  },
  'equal-load': { ...ON_LOOPBACK, about: 'no fault, under a saturating load', saturates: true, inject: () => () => {} },
  'equal-distance': { ...IN_NAMESPACES, about: '150 ms each way on all links', inject: slowLinks(150, 0, true) },
}
