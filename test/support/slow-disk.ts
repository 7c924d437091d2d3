import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/**
 * A library for LD_PRELOAD that delays `fsync` and `fdatasync` by the number of ms in the file DELAY_FILE. It reads the
 * file again every 10 ms, so a lower delay also releases a sync that is already waiting. Each delayed sync appends one
 * byte to COUNT_FILE.
 */
const SOURCE = `
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long delay_ms(void) {
  char text[16] = {0};
  int fd = open(DELAY_FILE, O_RDONLY | O_CLOEXEC);
  if (fd < 0) return 0;
  ssize_t size = read(fd, text, sizeof text - 1);
  close(fd);
  return size > 0 ? atol(text) : 0;
}

static long now_ms(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void delay(void) {
  if (delay_ms() <= 0) return;
  int fd = open(COUNT_FILE, O_WRONLY | O_APPEND | O_CLOEXEC);
  if (fd >= 0) {
    (void)!write(fd, ".", 1);
    close(fd);
  }
  for (long start = now_ms(), left; (left = start + delay_ms() - now_ms()) > 0;) usleep((left < 10 ? left : 10) * 1000);
}

int fsync(int fd) { delay(); return syscall(SYS_fsync, fd); }
int fdatasync(int fd) { delay(); return syscall(SYS_fdatasync, fd); }
`

/** A disk whose syncs take as long as a test decides. It applies to the processes that start with {@link prefix}. */
export class SlowDisk {
  /** A command that wraps a process and its children, for example as a node's `prefix`. */
  readonly prefix: readonly string[]
  readonly #directory = mkdtempSync(join(tmpdir(), 'flockmq-slow-disk-'))
  readonly #delayFile = join(this.#directory, 'delay')
  readonly #countFile = join(this.#directory, 'count')

  /** Why this machine cannot slow a disk, or null if it can. */
  static unavailableReason(): string | null {
    if (process.platform !== 'linux') return 'slow disks need Linux'
    return spawnSync('cc', ['--version']).status === 0 ? null : 'slow disks need a C compiler (cc)'
  }

  constructor() {
    const library = join(this.#directory, 'slow-disk.so')
    const paths = [`-DDELAY_FILE=${JSON.stringify(this.#delayFile)}`, `-DCOUNT_FILE=${JSON.stringify(this.#countFile)}`]
    execFileSync('cc', ['-shared', '-fPIC', ...paths, '-o', library, '-x', 'c', '-'], { input: SOURCE })
    writeFileSync(this.#countFile, '')
    this.prefix = ['env', `LD_PRELOAD=${library}`]
  }

  /** The number of syncs that have been delayed. A test checks it to show that the fault had an effect. */
  get delayedSyncs(): number {
    return statSync(this.#countFile).size
  }

  /** Makes each sync take `ms` longer, including those in flight. 0 restores the normal speed. */
  setDelay(ms: number): void {
    writeFileSync(`${this.#delayFile}.new`, String(Math.round(ms)))
    renameSync(`${this.#delayFile}.new`, this.#delayFile)
  }

  /** Removes the library. Call it after the processes have exited. */
  end(): void {
    rmSync(this.#directory, { recursive: true, force: true })
  }
}

/** Whether the tests that need a {@link SlowDisk} are skipped, with a notice. In CI they run, and fail, instead. */
export function skipsSlowDisk(): boolean {
  const reason = SlowDisk.unavailableReason()
  if (reason === null || process.env.CI) return false
  console.warn(`Some tests are skipped: ${reason}`)
  return true
}
