/** No request stops a node, or makes it log an error. `PORTS_PROGRAM` names the `main.js` of another build to test. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import * as fc from 'fast-check'
import { afterAll, beforeEach, describe, expect, test } from 'vitest'
import { converse } from './conversation.ts'
import { NodeWithPorts, type Port, portsOf } from './node.ts'
import { conversationsOf } from './requests.ts'

const RUNS_IN_CI = 25
const RUNS = Number(process.env.PORTS_RUNS ?? 1_000)
const program = process.env.PORTS_PROGRAM

/** Returns a node that the tests of a suite share. It is started again after a test in which it has failed. */
function sharedNode(workers: number, isSecured: boolean): () => NodeWithPorts {
  let node: NodeWithPorts | undefined
  beforeEach(async ({ onTestFailed }) => {
    node ??= new NodeWithPorts(
      { workers, engine: workers > 1 ? 'lmdb' : 'memory', ...(program && { program }) },
      isSecured,
    )
    if (!node.process.up) await node.start()
    onTestFailed(async () => void (await node!.process.kill()))
  })
  afterAll(() => node?.end())
  return () => node!
}

async function expectUnharmed({ process }: NodeWithPorts): Promise<void> {
  expect(await process.get('/healthz')).toEqual({ status: 'ok' })
  expect(/^.*\bERROR\b.*(\n\s.*)*/m.exec(process.output)?.[0]).toBeUndefined()
}

async function check(node: NodeWithPorts, port: Port, numRuns: number): Promise<void> {
  const property = fc.asyncProperty(conversationsOf(port), async (conversation) => {
    await converse(node, port.name, conversation)
    await expectUnharmed(node)
  })
  // Shrinking would need a new node for each attempt.
  await fc.assert(property, { numRuns, endOnFailure: true })
}

/** Runs once, after all ports, because a closed connection may linger. */
async function expectReleased(node: NodeWithPorts): Promise<void> {
  await node.released()
  await expectUnharmed(node)
}

describe('a node in one process', () => {
  const node = sharedNode(1, false)

  test('curl --http2 with a body is refused by the WebSocket listener', async () => {
    const url = `http://127.0.0.1:${node().process.port('ws')}/`
    const flags = ['--disable', '--noproxy', '*', '--silent', '--include', '--http2', '-d', 'x']
    const { stdout } = await promisify(execFile)('curl', [...flags, url])
    expect(stdout).toMatch(/^HTTP\/1.1 400 /)
    await node().process.logged(/WebSocket handshake failed.*the upgrade request has a body/)
    await expectUnharmed(node())
  })

  test.for(portsOf(false))('survives generated requests on $name', (port) => check(node(), port, RUNS_IN_CI))

  test.for(portsOf(false))('survives many more on $name', { tags: 'long' }, (port) => check(node(), port, RUNS))

  test('has released every connection', () => expectReleased(node()))
})

describe('a node with workers, and with TLS for the API and RPC', { tags: 'long' }, () => {
  const node = sharedNode(2, true)

  test.for(portsOf(true))('survives generated requests on $name', (port) => check(node(), port, RUNS))

  test('has released every connection', () => expectReleased(node()))
})
