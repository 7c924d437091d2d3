/** Follows the tutorial step by step in each shell that it names, and checks what each step promises. */
import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'csv-parse/sync'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { launchBrowser, newTab } from '../modules/console/browser.ts'
import { PostgresServer, skipsPostgres } from '../support/postgres.ts'
import { until } from '../support/wait.ts'
import { blocksOf, Terminal } from './run-page.ts'

const PAGE = readFileSync('docs/start/tutorial.md', 'utf8')
/** The condition for which each `sleep` of the page allows time. The test waits for that instead. */
const SLEEPS: Record<string, string> = {
  'sleep 2': 'flockmq presence show sensor-3 | grep offline > /dev/null',
  'sleep 5': `[ "$(psql "$DATABASE_URL" -Atc '
    SELECT count(*) FROM (SELECT 1 FROM tutorial_readings GROUP BY device HAVING count(*) > 1) AS devices')" -ge 2 ]`,
}
const STEPS = PAGE.replaceAll(/^sleep \d+$/gm, (line) => `until ${SLEEPS[line] ?? line}; do sleep 0.5; done`)
  .split(/^(?=## )/m)
  .slice(1, -1)
  // tutorial-cluster.test.ts follows the steps with three nodes.
  .filter((step) => !/^## (8|9|Remove)\b/.test(step))
const DEVICES = ['sensor-1', 'sensor-2', 'sensor-3']
/** `flockmq init --tls` listens on every address. */
const LOOPBACK = {
  FLOCKMQ_CLUSTER_HOST: '127.0.0.1',
  FLOCKMQ_API_HOST: '127.0.0.1',
  FLOCKMQ_MQTT_LISTENERS_TLS_HOST: '127.0.0.1',
}

function skipsShell(shell: string): boolean {
  if (process.env.CI || spawnSync(shell, ['-c', 'true']).status === 0) return false
  console.warn(`The tutorial is not tested in ${shell}, which is not installed`)
  return true
}

/** A process that has exited but was not reaped has an empty command line. */
function isRunning(pid: string): boolean {
  try {
    return readFileSync(`/proc/${pid}/cmdline`).length > 0
  } catch {
    return false
  }
}

test('only the installation and the choice of a database are not run', () => {
  const skipped = blocksOf(PAGE).filter(({ mode }) => mode === 'not-run')
  expect(skipped.map(({ content }) => /^[^=\n]+/.exec(content)![0])).toEqual([
    'npm ci',
    'export DATABASE_URL',
    'export POSTGRES_PASSWORD',
  ])
})

for (const shell of ['bash', 'zsh']) {
  test.skipIf(skipsPostgres() || skipsShell(shell))(
    `the tutorial works in ${shell}`,
    { timeout: 600_000 },
    async () => {
      const postgres = await PostgresServer.start()
      onTestFinished(() => postgres.close())
      const env = { ...LOOPBACK, DATABASE_URL: postgres.url }
      const terminal = await Terminal.open({ shell, env, ports: { FLOCKMQ_MQTT_LISTENERS_TLS_PORT: 8883 } })
      const read = (file: string) => readFileSync(join(terminal.home, 'flockmq-tutorial', file), 'utf8')
      const steps = [...STEPS]
      const follow = (title: string) => {
        expect(steps[0]!.split('\n')[0]).toContain(title)
        return terminal.runPage(steps.shift()!)
      }

      const [, password] = /^password +(\w+)/m.exec(await follow('Start'))!
      const curl =
        'curl -sS --cacert tls-cert.pem -o /dev/null -w "%{http_code}" https://127.0.0.1:8091/api/v1/overview'
      expect((await terminal.run(terminal.withPorts(curl))).stdout).toBe('401')
      const login = { username: 'admin', password: password!, ca: read('tls-cert.pem'), reconnectPeriod: 0 }
      const observer = await connectAsync(terminal.withPorts('mqtts://127.0.0.1:8883'), login)
      onTestFinished(() => void observer.end(true))
      const received: { topic: string; payload: string }[] = []
      observer.on('message', (topic, payload) => received.push({ topic, payload: String(payload) }))
      await observer.subscribeAsync('#', { qos: 1 })
      const payloadsOf = (topic: string) =>
        received.filter((message) => message.topic === topic).map(({ payload }) => JSON.parse(payload))

      const [addUsers] = blocksOf(steps[0]!)
      await follow('password')
      // Pasting the step again fails because the users exist, and must leave their passwords valid.
      expect((await terminal.run(addUsers!.content, 1)).stderr).toContain('already exists')
      expect(new Set(DEVICES.map((id) => read(`${id}.password`))).size).toBe(DEVICES.length)
      const spy = `flockmq sub --url mqtts://127.0.0.1:8883 --ca tls-cert.pem -t 'devices/sensor-2/#' --timeout 5 \
      -i sensor-1 -u sensor-1 --password-file sensor-1.password`
      expect((await terminal.run(terminal.withPorts(spy), 1)).stderr).toMatch(
        /rejected the subscription .* not authorized/,
      )
      expect(received).toEqual([])

      await follow('Record')
      for (const id of DEVICES) await until(() => expect(payloadsOf(`devices/${id}/climate`).length).toBeGreaterThan(1))

      const token = read('api-token').trim()
      expect(await follow('chart')).toContain(token)
      const csv: Record<string, string>[] = parse(read('climate.csv'), { columns: true })
      for (const id of DEVICES) {
        const topic = `devices/${id}/climate`
        const row = csv.find((each) => each.topic === topic)!
        const readings = payloadsOf(topic).slice(0, Number(row.messages))
        expect(Number(row.temp_max)).toBe(Math.max(...readings.map(({ temp }) => temp)))
        expect(Number(row.hum_last)).toBe(readings.at(-1).hum)
      }

      await follow('alert')
      const alarmsOf = (id: string) => payloadsOf(`alerts/${id}`).map(({ alarm }) => alarm)
      await until(() => expect(DEVICES.map(alarmsOf)).toEqual([[false, true, false], [false], [false]]))
      expect(payloadsOf('devices/sensor-1/climate').filter(({ temp }) => temp > 30).length).toBeGreaterThan(1)

      await follow('failed device')
      if (shell === 'bash') await checkConsole(terminal.withPorts(PAGE), token)

      await follow('PostgreSQL')
      // Readings that arrive together can have the same time. `ctid` keeps them in the order of insertion.
      const rows = await postgres.query<{ device: string; temp: number; hum: number }>(
        'SELECT device, temp::float, hum::float FROM tutorial_readings ORDER BY time, ctid',
      )
      for (const id of DEVICES.slice(0, 2)) {
        const stored = rows.filter(({ device }) => device === id).map(({ temp, hum }) => JSON.stringify({ temp, hum }))
        expect(stored.length).toBeGreaterThan(1)
        await until(async () =>
          expect(await JSON.stringify(payloadsOf(`devices/${id}/climate`))).toContain(stored.join()),
        )
      }

      const pids = DEVICES.map((id) => read(`${id}.pid`).trim())
      expect(pids.map(isRunning)).toEqual([true, true, false])
      // The reader comes back in a new terminal.
      await terminal.run('cd ~; unset FLOCKMQ_CONFIG')
      await follow('Clean up')
      expect(steps).toEqual([])
      expect(readdirSync(terminal.home)).toEqual([])
      await until(() => expect(pids.filter(isRunning)).toEqual([]))
    },
  )
}

/** Opens the page's links to the console, and signs in as the reader does. */
async function checkConsole(markdown: string, token: string): Promise<void> {
  const [chart, overview] = [...markdown.matchAll(/\]\((https:\/\/127\.0\.0\.1:\S+?)\)/g)].map(([, url]) => url!)
  const browser = await launchBrowser()
  try {
    const page = await newTab(browser, null, { ignoreHTTPSErrors: true })
    page.setDefaultTimeout(60_000)
    await page.goto(chart!)
    await page.getByLabel('API token').fill(token)
    await page.getByRole('button', { name: 'Sign in' }).click()
    await page.locator('.history[aria-busy=false] canvas').first().waitFor()
    const lines = page.getByRole('table', { name: 'Legend' }).locator('tbody tr')
    expect(await lines.locator('th').allTextContents()).toEqual(
      ['temp', 'hum'].flatMap((field) => DEVICES.map((id) => `${field} ${id}`)),
    )
    const [, , , max, values] = (await lines.first().locator('td').allTextContents()).map(Number)
    expect(max).toBeGreaterThan(30)
    expect(values).toBeGreaterThan(10)
    const messages = async () => Number(await page.locator('.history').getAttribute('data-messages'))
    const shown = await messages()
    await until(async () => expect(await messages()).toBeGreaterThan(shown))
    await page.goto(overview!)
    for (const name of ['Online 2', 'Offline 1']) await page.getByRole('link', { name }).waitFor()
  } finally {
    await browser.close()
  }
}
