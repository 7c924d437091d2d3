/** Builds the Dockerfile, and follows docs/operations/docker.md with the real Docker and Docker Compose. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest'
import { shellQuote } from '../../../src/base/text/shell-quote.ts'
import { expectAcceptance } from '../acceptance.ts'
import { Guest } from './guest.ts'
import { buildImages } from './images.ts'
import {
  commandsOf,
  endpointOf,
  expectLimitedNode,
  LOWERED_MIB,
  LOWERED_WARNING,
  MEMORY_MIB,
  TLS_PORT,
} from './recipe.ts'
import { GUEST_MS_MAX, skipsGuest } from './tools.ts'

const RECIPES = [
  { start: 'One container', restore: 'Restore one container', container: 'flockmq' },
  { start: 'Docker Compose', restore: 'Restore with Compose', container: 'flockmq-cluster-node-2-1' },
]

/** Under emulation, a `flockmq status` every second would take half of the CPU time from the nodes that it waits for. */
const PAUSE = 'sleep 8'

function scriptOf(heading: string): string {
  return commandsOf('operations/docker', heading)
    .join('')
    .replace(/--memory \w+/, `--memory ${MEMORY_MIB}m`)
    .replace('sleep 1;', `${PAUSE};`)
}

describe.skipIf(skipsGuest())('the image', { timeout: GUEST_MS_MAX }, () => {
  let guest: Guest

  beforeAll(async () => {
    guest = new Guest()
    await buildImages(guest.files)
    cpSync('deploy', join(guest.files, 'deploy'), { recursive: true })
    await guest.boot([TLS_PORT])
    await guest.shell('docker load -i /mnt/flockmq.tar; docker load -i /mnt/haproxy.tar')
  }, GUEST_MS_MAX)

  afterEach(async ({ task }) => {
    if (task.result?.state === 'fail') {
      console.error(await guest.shell('docker ps -a; docker ps -aq | xargs -rn1 docker logs --tail 50 2>&1 || true'))
    }
    await guest.shell(
      'docker ps -aq | xargs -r docker rm -f; docker volume ls -q | xargs -r docker volume rm; rm -rf ~/broker',
    )
  })

  afterAll(() => guest.end())

  test.each(RECIPES)(
    '$start passes the acceptance test within a memory limit',
    async ({ start, restore, container }) => {
      const prepare = scriptOf('Build the image').replace(/^docker build .*/m, '')
      const functions = (prepare + scriptOf(start)).match(/^\w+\(\) \{[^}]*\}\n/gm)!.join('')
      const [untilReady] = /^until .*/m.exec(scriptOf(start))!
      const shell = (script: string) => guest.shell(`cd ~/broker\n${functions}${script}`)
      const inspect = (field: string) => shell(`docker inspect -f '{{${field}}}' ${container}`)
      // The container's first process is Docker's init.
      const nodePid = async () => shell(`pgrep --oldest --parent ${await inspect('.State.Pid')}`)
      const untilChecked = () =>
        shell(`while docker ps -f name=${container} | grep 'health: starting'; do sleep 1; done`)

      await guest.shell(`cd /mnt\n${prepare}echo NODE_MEMORY=${MEMORY_MIB}m > .env`)
      await shell(scriptOf('Create the configuration'))
      await shell(scriptOf(start))
      const endpoint = await endpointOf(guest, '~/broker/tls-ca.pem')
      await expectAcceptance({
        flockmq: (args) => shell(`flockmq ${args.map(shellQuote).join(' ')}`),
        endpoint: () => endpoint,
        async killNode() {
          await shell(`kill -9 ${await nodePid()}`)
          await shell(`until docker exec ${container} flockmq status; do ${PAUSE}; done\n${untilReady}`)
          expect(await inspect('.RestartCount')).toBe('1')
        },
        backUp: async () => void (await shell(scriptOf('Back up'))),
        async wipeAndRestore() {
          const choice = 'BACKUP=$(toolbox find /var/backups/flockmq -name "*.backup")'
          await shell(scriptOf('Restore').replace(/^BACKUP=.*/m, choice) + scriptOf(restore))
        },
      })
      await shell(scriptOf('Add a device'))
      expect(await shell('curl -fsS --cacert tls-ca.pem https://127.0.0.1:8091/console/')).toContain('<title>')
      await untilChecked()
      expect(await inspect('.State.Health.Status')).toBe('healthy')

      const pid = await nodePid()
      expect(await shell(`ps -o uid= ${pid}`)).toBe('1000')
      await expectLimitedNode(guest, pid)
      await shell(`docker update --memory ${LOWERED_MIB}m ${container}`)
      expect(await shell('flockmq doctor || true')).toContain(LOWERED_WARNING)

      await shell(`docker stop ${container}`)
      expect(await inspect('.State.ExitCode')).toBe('0')
      expect(await shell(`docker logs ${container} 2>&1`)).not.toMatch(/EPERM|EACCES|EROFS/)
    },
  )
})
