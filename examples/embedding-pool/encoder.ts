import { pipeline } from '@huggingface/transformers';

/** Turns texts into vectors of length 1. */
export type Encoder = (texts: readonly string[]) => Promise<number[][]>;

/** Loads the model, which the first run downloads (90 MB), and warms it up. */
export async function loadEncoder(): Promise<Encoder> {
  // With quantized weights, a vector would depend on the other texts of its batch.
  const extract = await pipeline('feature-extraction', 'Xenova/all-MiniLM-L6-v2', {
    dtype: 'fp32',
    session_options: { intraOpNumThreads: 1 },
  });
  const encode: Encoder = async (texts) => (await extract([...texts], { pooling: 'mean', normalize: true })).tolist();
  await encode(['The first run of a model is the slowest.']);
  return encode;
}
