import { afterEach, expect, test } from 'vitest'
import { endAll } from '../../modules/cli/run-cli.ts'
import { temporaryFolder } from '../../modules/plugin/helpers.ts'
import { Fleet } from './fleet.ts'
import { ProcessStage } from './process-node.ts'

afterEach(endAll)

test('a wait for clients says that their node exited, with its output', async () => {
  const { node, surroundings, until } = new ProcessStage(temporaryFolder(), 1)
  await node.start()
  const fleet = new Fleet(surroundings, until)
  await fleet.start()
  process.kill(node.pid, 'SIGKILL')
  await expect(fleet.publish(1_000)).rejects.toThrow(/^Node \S+ exited with SIGKILL\. Its output:\n.*^ready /ms)
  for (const peer of [...fleet.publishers, ...fleet.subscribers]) peer.leave(false)
})
