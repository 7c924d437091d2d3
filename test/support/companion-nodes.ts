import type { RangeInfo, RangeList } from '../../src/features/ranges/views.ts'
import { Fleet } from './fleet.ts'
import { until } from './wait.ts'

/** The cluster size for tests, including the broker under test, which joins last and leads no range. */
const NODES = Number(process.env.TEST_NODES ?? 1)

/**
 * The other nodes in the cluster of a broker under test. Clients must see the same behaviour when its ranges are led
 * elsewhere:
 *
 *     npm run build && TEST_NODES=3 npx vitest run --hookTimeout=120000 test/clients/conformance test/clients/libraries
 */
export class CompanionNodes extends Fleet {
  /** Starts the other nodes. Returns null if tests run with a single broker. */
  static async start(set: readonly string[]): Promise<CompanionNodes | null> {
    if (NODES === 1) return null
    const companions = new CompanionNodes({ engine: 'auto', set })
    for (const node of await companions.star(NODES - 1)) await node.logged(/^ready /m)
    return companions
  }

  /** The settings that make the broker under test join this cluster. */
  get settings(): string[] {
    return [`cluster.seeds=[${this.nodes[0]!.address}]`]
  }

  /** Resolves when every range has its replicas. */
  async whole(): Promise<void> {
    const isWhole = ({ leader, replicas }: RangeInfo) =>
      leader !== null && replicas.filter(({ kind }) => kind === 'voter').length === Math.min(3, NODES)
    await until('every range has its replicas', async () => {
      const { ranges } = (await this.nodes[0]!.get('/api/v1/ranges')) as RangeList
      // `cluster`, `dist`, `inbox` and `retain`.
      return ranges.length >= 4 && ranges.every(isWhole)
    })
  }
}
