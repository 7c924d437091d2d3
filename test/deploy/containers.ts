/** Runs a program as the image would: as its user, with its variables, and on a read-only root that has only its volumes. */
import { realpathSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { shellWord } from '../../src/cli/init/init.ts'
import type { Environment } from './examples.ts'

export interface Image {
  dockerfile: string
  /** A built checkout. */
  root: string
}

export interface Mount {
  source: string
  target: string
  isReadOnly: boolean
}

export interface Container {
  image: Image
  /** The command that enters its network namespace. */
  network: readonly string[]
  mounts: readonly Mount[]
  env: Environment
  directory?: string | undefined
}

export const IMAGE_UID = 1000
const SYSTEM = ['/usr', '/bin', '/lib', '/lib64', '/dev', '/proc', '/sys']

export const shellLine = (words: readonly string[]): string => words.map(shellWord).join(' ')

/** Whether the Dockerfile creates the directory for its user. */
export function ownsDirectory({ dockerfile }: Image, path: string): boolean {
  return [...dockerfile.matchAll(/install -d -o node (.*)/g)].some(([, rest]) => rest!.split(' ').includes(path))
}

/** @param empty an empty directory, on which the root is assembled in a private mount namespace */
export function containerCommand(container: Container, command: readonly string[], empty: string): string[] {
  const { image, network, mounts, env, directory = '/opt/flockmq' } = container
  const bind = (source: string, target: string, isReadOnly = true) =>
    shellLine(['mount', '--mkdir', '--bind', isReadOnly ? '-r' : '-w', source, join(empty, target)])
  const variables = [
    'PATH=/opt/bin:/opt/node:/usr/bin:/usr/sbin',
    .../^ENV ((?:.*\\\n)*.*)/m.exec(image.dockerfile)![1]!.split(/[\s\\]+/),
    ...Object.entries(env).map(([name, value]) => `${name}=${value}`),
  ]
  const user = /^USER (.*)/m.exec(image.dockerfile)![1]!
  const script = [
    `umask 022; mount -t tmpfs -o mode=755 root "$0"; cd "$0"`,
    `for path in ${SYSTEM.join(' ')}; do if [ -e $path ]; then mount --mkdir --rbind $path .$path; fi; done`,
    'mkdir -p etc opt/bin opt/flockmq; cat /etc/hosts > etc/hosts',
    'ln -s /opt/flockmq/build/main.js opt/bin/flockmq',
    shellLine(['cp', '-p', resolve(image.root, 'package.json'), 'opt/flockmq']),
    ...['build', 'node_modules', 'proto'].map((name) =>
      bind(realpathSync(join(image.root, name)), `/opt/flockmq/${name}`),
    ),
    bind(dirname(process.execPath), '/opt/node'),
    ...mounts.map(({ source, target, isReadOnly }) => bind(source, target, isReadOnly)),
    'mount --mkdir -t tmpfs tmp tmp; mount -o remount,ro "$0"',
    `exec ${shellLine(['chroot', `--userspec=${user}`, '.', 'env', '-i', '-C', directory, ...variables, ...command])}`,
  ]
  return [...network, 'unshare', '--mount', '--propagation', 'private', 'sh', '-ec', script.join('\n'), empty]
}
