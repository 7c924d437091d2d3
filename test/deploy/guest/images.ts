/** Builds the container images with buildah, which needs neither a daemon nor an image registry. */
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { installed, onHost } from './tools.ts'

const PATH = '--env=PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
/** The user, the command and the stop signal of the official HAProxy image. */
const HAPROXY = ['--user=99:99', '--cmd=haproxy -W -db -f /usr/local/etc/haproxy/haproxy.cfg', '--stop-signal=SIGUSR1']

/**
 * Writes `flockmq.tar` and `haproxy.tar` for `docker load`, with the image names that the Compose file uses.
 * It also writes `pause.tar`, whose container holds the namespaces of a Kubernetes pod.
 */
export async function buildImages(directory: string): Promise<void> {
  const scratch = mkdtempSync(join(tmpdir(), 'flockmq-images-'))
  const storage = [`--root=${scratch}/root`, `--runroot=${scratch}/run`, '--storage-driver=vfs']
  const buildah = (...args: string[]) => onHost('buildah', ...storage, ...args)
  const archive = (file: string, name: string) => `docker-archive:${join(directory, file)}:${name}`

  async function importRoot(tarball: string, target: string, ...config: string[]): Promise<void> {
    const container = await buildah('from', 'scratch')
    await buildah('add', container, tarball, '/')
    await buildah('config', PATH, ...config, container)
    await buildah('commit', '--format=docker', '--rm', container, target)
  }

  try {
    const [haproxy] = /haproxy:\d\S*/.exec(readFileSync('deploy/compose/compose.yml', 'utf8'))!
    await importRoot(installed('haproxy.tar'), archive('haproxy.tar', haproxy), ...HAPROXY)
    await importRoot(installed('pause.tar'), archive('pause.tar', 'pause:latest'), '--cmd=busybox sleep inf')
    await importRoot(installed('node.tar'), 'localhost/node')
    await buildah(
      'build',
      // The default format, OCI, would drop the health check.
      '--format=docker',
      '--isolation=chroot',
      '--pull-never',
      '--build-arg=NODE_IMAGE=localhost/node',
      ...(await npmMounts(scratch)),
      '--file=deploy/docker/Dockerfile',
      `--tag=${archive('flockmq.tar', 'flockmq:latest')}`,
      '.',
    )
  } finally {
    // Without root, the images' files belong to subordinate users, and only buildah can remove them.
    await buildah('rmi', '--all', '--force')
    rmSync(scratch, { recursive: true, force: true })
  }
}

/** Gives the build the host's npm registry and CA certificates. They are mounted, so the image does not contain them. */
async function npmMounts(scratch: string): Promise<string[]> {
  const registry = await onHost('npm', 'config', 'get', 'registry')
  const caFile = [await onHost('npm', 'config', 'get', 'cafile'), process.env.NODE_EXTRA_CA_CERTS ?? ''].find(
    existsSync,
  )
  const settings = [`registry=${registry}`, 'audit=false', 'update-notifier=false']
  if (caFile) settings.push('cafile=/root/ca.pem')
  writeFileSync(join(scratch, 'npmrc'), settings.join('\n'))
  return [`--volume=${scratch}/npmrc:/root/.npmrc:ro`, ...(caFile ? [`--volume=${caFile}:/root/ca.pem:ro`] : [])]
}
