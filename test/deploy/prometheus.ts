/** Runs Debian's Prometheus with the supplied configuration and alerts, against real nodes on this machine. */
import { spawnSync } from 'node:child_process'
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { stringify } from 'yaml'
import { spawnCommand } from '../modules/cli/run-cli.ts'
import { freePorts } from '../support/free-ports.ts'
import { until } from '../support/wait.ts'
import { yamlOf } from './examples.ts'

export const hasPrometheus = spawnSync('prometheus', ['--version']).status === 0

/** These alerts describe the load and the disk of the machine that runs the test. */
const OF_THE_MACHINE = /^Flockmq(NodeSlow|AnswersSlow|Disk)/

interface Sample {
  metric: Record<string, string>
  value: [number, string]
}

/** @param targets the host and port of each node's API */
export async function startPrometheus(targets: readonly string[]) {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-prometheus-'))
  const config = yamlOf('observability/prometheus.yml')
  config.global = { scrape_interval: '2s', evaluation_interval: '1s' }
  config.scrape_configs[0].static_configs = [{ targets }]
  delete config.scrape_configs[0].authorization
  writeFileSync(join(directory, 'prometheus.yml'), stringify(config))
  copyFileSync('deploy/observability/alerts.yml', join(directory, 'alerts.yml'))
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  const flags = ['--config.file=prometheus.yml', '--storage.tsdb.path=data', `--web.listen-address=${address}`]
  const server = spawnCommand(['prometheus', ...flags], { cwd: directory })
  onTestFinished(async () => {
    server.kill('SIGKILL')
    await server.finished
    rmSync(directory, { recursive: true, force: true })
  })

  const query = async (expression: string): Promise<Sample[]> => {
    const response = await fetch(`http://${address}/api/v1/query?query=${encodeURIComponent(expression)}`)
    return ((await response.json()) as { data: { result: Sample[] } }).data.result
  }
  /** The alerts whose condition holds. Each fires once that has lasted for the alert's `for`. */
  const raised = async () => {
    const names = (await query('count by (alertname) (ALERTS)')).map(({ metric }) => metric.alertname!)
    return names.filter((name) => !OF_THE_MACHINE.test(name)).sort()
  }
  return {
    /** Waits until the expression has had a result for so long that the alerts have been evaluated with it. */
    async shows(expression: string): Promise<void> {
      const lasting = `(${expression}) and on () count_over_time((${expression})[5s:1s]) >= 4`
      await until(async () => expect(await query(lasting), expression).not.toEqual([]))
    },
    raises: (...names: string[]) => until(async () => expect(await raised()).toEqual(expect.arrayContaining(names))),
    raisesNothing: () => until(async () => expect(await raised()).toEqual([])),
  }
}
