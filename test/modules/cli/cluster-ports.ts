import { planNodes } from '../../../src/cli/local-cluster/plan.ts'
import { reserve } from '../../support/free-ports.ts'

/** Every port that the planned nodes are configured with. */
export function portsOf(basePort: number, nodes: number): number[] {
  return planNodes({ nodes, basePort, data: '.', settings: [] })
    .flatMap(({ settings }) => settings.filter((setting) => setting.includes('.port=')))
    .map((setting) => Number(setting.split('=')[1]))
}

/** Finds a base port for which all ports of the cluster are free. */
export async function freeBase(nodes: number): Promise<number> {
  // Stay below the ephemeral port range.
  for (let base = 10_000 + (process.pid % 10_000); ; base = 10_000 + ((base + 61) % 10_000)) {
    const free = await Promise.all(portsOf(base, nodes).map(reserve))
    if (free.every(Boolean)) return base
  }
}
