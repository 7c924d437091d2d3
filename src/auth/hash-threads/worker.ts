/** The entry point of a thread that computes bcrypt and Argon2id hashes. An error ends the thread. */
import { parentPort } from 'node:worker_threads'
import { argon2id, bcrypt } from 'hash-wasm'
import type { HashJob } from './contract.ts'

/** Bcrypt uses only this many bytes of a password, and ignores the rest. */
const BCRYPT_PASSWORD_BYTES_MAX = 72

parentPort!.on('message', async (job: HashJob) => parentPort!.postMessage(await derive(job)))

async function derive(job: HashJob): Promise<Uint8Array> {
  const { salt, hashBytes } = job
  if (job.kind === 'bcrypt') {
    const password = job.password.subarray(0, BCRYPT_PASSWORD_BYTES_MAX)
    return (await bcrypt({ password, salt, costFactor: job.log2Cost, outputType: 'binary' })).slice(0, hashBytes)
  }
  return argon2id({
    password: job.password,
    salt,
    memorySize: job.memoryKiB,
    iterations: job.passes,
    parallelism: job.parallel,
    hashLength: hashBytes,
    outputType: 'binary',
  })
}
