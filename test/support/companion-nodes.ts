import { ANY_PORTS, type CliProcess, spawnCli } from '../cli/run-cli.ts'

/** The cluster size for tests, including the broker under test, which joins last and leads no range. */
const NODES = Number(process.env.TEST_NODES ?? 1)
const POLL_MS = 50

interface Range {
  leader: { node: string } | null
  replicas: { kind: string }[]
}

/**
 * The other nodes in the cluster of a broker under test. Clients must see the same behaviour when its ranges are led
 * elsewhere:
 *
 *     npm run build && TEST_NODES=3 npx vitest run --hookTimeout=120000 test/conformance test/clients
 */
export class CompanionNodes {
  readonly #nodes: CliProcess[] = []
  #api = ''
  /** The settings that make the broker under test join this cluster. */
  settings: readonly string[] = []

  /** Starts the other nodes. Returns null if tests run with a single broker. */
  static async start(directory: string, settings: readonly string[]): Promise<CompanionNodes | null> {
    if (NODES === 1) return null
    const companions = new CompanionNodes()
    for (let i = 1; i < NODES; i++) await companions.#add(`${directory}/n${i}`, [...settings, `node.name=n${i}`])
    return companions
  }

  /** Resolves when every range has its replicas. */
  async whole(): Promise<void> {
    const isWhole = ({ leader, replicas }: Range) =>
      leader !== null && replicas.filter(({ kind }) => kind === 'voter').length === Math.min(3, NODES)
    for (;;) {
      const { ranges } = (await (await fetch(`${this.#api}/api/v1/ranges`)).json()) as { ranges: Range[] }
      // `cluster`, `dist`, `inbox` and `retain`.
      if (ranges.length >= 4 && ranges.every(isWhole)) return
      await new Promise((resolve) => setTimeout(resolve, POLL_MS))
    }
  }

  async stop(): Promise<void> {
    for (const node of this.#nodes) node.kill('SIGTERM')
    await Promise.all(this.#nodes.map(({ finished }) => finished))
  }

  async #add(data: string, settings: readonly string[]): Promise<void> {
    const sets = [...settings, ...this.settings].flatMap((setting) => ['--set', setting])
    const node = await spawnCli(['start', '--data', data, ...ANY_PORTS, ...sets])
    this.#nodes.push(node)
    await node.waitFor(/^ready /m)
    if (this.#nodes.length > 1) return
    this.#api = /^listening {2}api \(http\) (\S+)$/m.exec(node.stdout)![1]!
    const [, seed] = /^listening {2}cluster \(\S+\) (\S+)$/m.exec(node.stdout)!
    this.settings = [`cluster.seeds=[${seed}]`]
  }
}
