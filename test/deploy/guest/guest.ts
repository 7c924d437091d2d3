import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { freePort } from '../../support/free-ports.ts'
import { installed, onHost } from './tools.ts'

const SSH_PORT = 22

/**
 * A Debian machine with systemd, Docker and cgroup v2, emulated by QEMU. It cannot open a connection to the outside, and
 * what it writes to its disk is discarded.
 */
export class Guest {
  readonly #scratch = mkdtempSync(join(tmpdir(), 'flockmq-guest-'))
  /** Files that are put in this directory before the boot appear in the guest's /mnt. */
  readonly files = join(this.#scratch, 'files')
  readonly #key = join(this.#scratch, 'key')
  readonly #hostPorts = new Map<number, number>()
  #qemu: ChildProcess | undefined

  constructor() {
    mkdirSync(this.files)
  }

  /** Starts the guest, and forwards a free port on the host's loopback address to each of the given ports. */
  async boot(ports: readonly number[]): Promise<void> {
    await onHost('ssh-keygen', '-q', '-t', 'ed25519', '-N', '', '-f', this.#key)
    copyFileSync(`${this.#key}.pub`, join(this.files, 'key.pub'))
    const filesDisk = join(this.#scratch, 'disk')
    await onHost('mkfs.ext4', '-q', '-d', this.files, filesDisk, '4G')
    for (const port of [SSH_PORT, ...ports]) this.#hostPorts.set(port, await freePort())
    const forwards = [...this.#hostPorts].map(([port, hostPort]) => `hostfwd=tcp:127.0.0.1:${hostPort}-:${port}`)
    const options = [
      ['-nodefaults', '-no-reboot', '-display', 'none', '-serial', 'stdio', '-m', '4G'],
      // RocksDB needs AVX2, which Haswell introduced. Its string instructions (ERMS) are slow to emulate.
      ['-accel', 'tcg', '-cpu', 'Haswell-noTSX,-erms,check=off'],
      // The guest's clock advances by one nanosecond per instruction. The recipes' timeouts and health checks therefore
      // hold unchanged, however slow or busy the host is.
      ['-icount', 'shift=0'],
      ['-kernel', installed('kernel'), '-initrd', installed('initrd')],
      [
        '-append',
        'root=/dev/vda rw rootflags=noinit_itable console=ttyS0 quiet net.ifnames=0 mitigations=off norandmaps panic=-1',
      ],
      ['-drive', `file=${installed('disk')},format=raw,if=virtio,snapshot=on`],
      ['-drive', `file=${filesDisk},format=raw,if=virtio,cache=unsafe`],
      ['-nic', `user,model=virtio-net-pci,restrict=on,ipv6=off,${forwards.join()}`],
    ]
    this.#qemu = spawn('qemu-system-x86_64', options.flat())
    await untilLoginPrompt(this.#qemu)
    await this.shell('systemctl is-system-running --wait || { systemctl --failed; false; }')
  }

  hostPort(port: number): number {
    return this.#hostPorts.get(port)!
  }

  /** Runs a Bash script as root, up to its first failing command. */
  async run(script: string): Promise<{ code: number; stdout: string; stderr: string }> {
    const options = [
      `IdentityFile=${this.#key}`,
      `UserKnownHostsFile=${this.#scratch}/known-hosts`,
      `Port=${this.hostPort(SSH_PORT)}`,
      'IdentitiesOnly=yes',
      'StrictHostKeyChecking=accept-new',
      'BatchMode=yes',
      'LogLevel=error',
      // The default, post-quantum key exchange takes seconds under emulation.
      'KexAlgorithms=curve25519-sha256',
    ].map((option) => `-o${option}`)
    const ssh = spawn('ssh', ['-n', '-Fnone', ...options, 'root@127.0.0.1', `set -e\n${script}`])
    const [stdout, stderr, [code]] = await Promise.all([text(ssh.stdout), text(ssh.stderr), once(ssh, 'close')])
    return { code, stdout, stderr }
  }

  /** Runs a script that must succeed, and returns its output. */
  async shell(script: string): Promise<string> {
    const { code, stdout, stderr } = await this.run(script)
    if (code !== 0) throw new Error(`Exit code ${code} in the guest:\n${script}\n${stdout}${stderr}`)
    return stdout.trim()
  }

  async end(): Promise<void> {
    if (this.#qemu?.kill('SIGKILL')) await once(this.#qemu, 'exit')
    rmSync(this.#scratch, { recursive: true, force: true })
  }
}

function untilLoginPrompt(qemu: ChildProcess): Promise<void> {
  return new Promise((resolve, reject) => {
    let output = ''
    for (const stream of [qemu.stdout!, qemu.stderr!]) {
      stream.on('data', (chunk) => {
        output += chunk
        if (output.includes('login:')) resolve()
      })
    }
    qemu.once('error', reject).once('close', () => reject(new Error(`QEMU exited during the boot:\n${output}`)))
  })
}
