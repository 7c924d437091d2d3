import zlib from 'node:zlib'

/** Computes the CRC-32C (Castagnoli) of `bytes`. `@types/node` does not declare this function. */
export const crc32c = (zlib as typeof zlib & { crc32c(bytes: Uint8Array): number }).crc32c
