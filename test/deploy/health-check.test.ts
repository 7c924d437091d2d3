/** Runs the command of the image's health check against a real HTTP API. */
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { rmSync } from 'node:fs'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { acquireLock } from '../../src/data-dir/lock.ts'
import { openTestApi } from '../modules/api/helpers.ts'
import { Authority, temporaryDirectory } from '../modules/mqtt/listener/harness.ts'
import { freePorts } from '../support/free-ports.ts'
import { textOf } from './examples.ts'

const [, ...args] = JSON.parse(/^HEALTHCHECK .*\n +CMD (.*)$/m.exec(textOf('docker/Dockerfile'))![1]!) as string[]
const authority = new Authority()
afterAll(() => authority.remove())

async function exitCode(env: Record<string, string>): Promise<number> {
  const [code] = await once(execFile(process.execPath, args, { env }), 'exit')
  return code
}

test.each(['http', 'https'])(
  'the check finds an API that speaks %s by the pid file, or else by its port',
  async (scheme) => {
    const { cert, key } = authority.issue('api', '/CN=api.example')
    const { address } = await openTestApi(scheme === 'https' ? { tls: { cert, key } } : {})
    const data = temporaryDirectory()
    onTestFinished(() => rmSync(data, { recursive: true, force: true }))
    const unused = { FLOCKMQ_NODE_DATA: data, FLOCKMQ_API_PORT: String((await freePorts(1))[0]) }
    expect(address).toMatch(`${scheme}://127.0.0.1:`)
    expect(await exitCode(unused)).toBe(1)
    expect(await exitCode({ ...unused, FLOCKMQ_API_PORT: new URL(address).port })).toBe(0)
    const lock = acquireLock(data)
    lock.publish(address)
    expect(await exitCode({ FLOCKMQ_DEFAULT_DATA: data, FLOCKMQ_API_PORT: unused.FLOCKMQ_API_PORT })).toBe(0)
    expect(await exitCode(unused).finally(() => lock.release())).toBe(0)
  },
)
