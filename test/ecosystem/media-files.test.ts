// The converter of examples/media-pool, with good and damaged files of every format that it takes.
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { explain } from '../../examples/media-pool/failures.ts';
import { ffmpeg } from '../../examples/media-pool/ffmpeg.ts';
import { needs, shell } from './shell.ts';

/** The flags that make each file from `film.mp4`. */
const VIDEOS = {
  'fast.mp4': '-c copy -movflags +faststart',
  'fragments.mp4': '-c copy -movflags frag_keyframe+empty_moov',
  'film.mkv': '-c copy',
  'film.ts': '-c copy',
  'film.m2ts': '-c:v copy -an',
  'film.avi': '-c:v mpeg4 -c:a libmp3lame',
  'film.ogv': '-c:v libtheora',
  'no-duration.webm': '-c:v libvpx -deadline realtime -c:a libopus -live 1',
};
const SOUNDS = {
  'song.m4a': '-vn -c copy -movflags +faststart',
  'song.mp3': '-vn',
  'song.wav': '-vn',
  'song.opus': '-vn',
  'song.flac': '-vn',
};
const DAMAGED = { code: 'INVALID_ARGUMENT', details: { reason: 'The file is damaged or incomplete.' } };

describe('the converter of examples/media-pool', needs('ffmpeg'), () => {
  const folder = mkdtempSync(join(tmpdir(), 'media-files-'));
  const read = (name: string): Buffer => readFileSync(join(folder, name));

  /** Returns the reported shares. The result is the file `out`. */
  async function convert(bytes: Uint8Array, output: string, to = join(folder, 'out')): Promise<number[]> {
    const from = join(folder, 'in');
    writeFileSync(from, bytes);
    rmSync(join(folder, 'out'), { force: true });
    const shares: number[] = [];
    for await (const share of ffmpeg({ from, to }, { name: '', output }, new AbortController().signal)) {
      shares.push(share);
    }
    return shares;
  }

  before(() => {
    shell('ffmpeg -f lavfi -i testsrc=size=160x120 -f lavfi -i sine -t 4 -pix_fmt yuv420p -g 25 film.mp4', folder);
    const outputs = Object.entries({ ...VIDEOS, ...SOUNDS }).map(([name, flags]) => `${flags} ${name}`);
    shell(`ffmpeg -i film.mp4 ${outputs.join(' ')}`, folder);
  });

  after(() => rmSync(folder, { recursive: true, force: true }));

  for (const name of Object.keys({ ...VIDEOS, ...SOUNDS })) {
    const output = name in VIDEOS ? 'mp4' : 'mp3';

    it(`converts ${name}, and reports its progress`, async () => {
      const shares = await convert(read(name), output);
      assert.ok(shares.at(-1) > 0.9, shares.join());
    });

    it(`refuses two thirds of ${name}`, async () => {
      const bytes = read(name);
      // The length is odd, so the cut is never between two packets of MPEG-TS.
      await assert.rejects(convert(bytes.subarray(0, ((bytes.length * 2) / 3) | 1), output), DAMAGED);
    });

    // In a WAV, zeros are silence.
    if (name === 'song.wav') continue;
    it(`refuses ${name} with zeros in its middle`, async () => {
      const bytes = read(name);
      bytes.fill(0, Math.floor(bytes.length * 0.5), Math.floor(bytes.length * 0.65));
      await assert.rejects(convert(bytes, output), DAMAGED);
    });
  }

  for (const [what, command, output] of [
    ['a WAV from a pipe', 'ffmpeg -i song.wav -f wav -', 'mp3'],
    ['a FLAC from a pipe', 'ffmpeg -i song.wav -f flac -', 'mp3'],
    ['an AVI from a pipe', 'ffmpeg -i film.avi -c copy -f avi -', 'mp4'],
    ['an MP3 that does not state its length', 'ffmpeg -i song.wav -af adelay=2s -q:a 2 -f mp3 -', 'mp3'],
    ['two joined MP3 files', 'cat song.mp3 song.mp3', 'mp3'],
    ['two joined recordings of MPEG-TS', 'cat film.ts film.ts', 'mp4'],
    ['a FLAC with an ID3 tag at its end', 'cat song.flac; printf TAG; head -c 125 /dev/zero', 'mp3'],
    ['a broadcast that begins between two key frames', `tail -c +${188 * 30 + 1} film.ts`, 'mp4'],
    ['a FLAC whose beginning was trimmed without encoding', 'ffmpeg -ss 1 -i song.flac -c copy -f flac -', 'mp3'],
    ['a FLAC whose end was trimmed without encoding', 'ffmpeg -i song.flac -t 2 -c copy -f flac -', 'mp3'],
    ['a segment of a FLAC', 'ffmpeg -i song.flac -c copy -f segment part%d.flac && cat part1.flac', 'mp3'],
    ['joined segments of MPEG-TS', 'ffmpeg -i film.mp4 -c copy -f segment part%d.ts && cat part?.ts', 'mp4'],
    ['an MPEG-TS that is padded with zeros', 'cat film.ts; head -c 1000 /dev/zero', 'mp4'],
    ['an MP4 that was trimmed without encoding', 'ffmpeg -ss 1.5 -i film.mp4 -c copy cut.mp4 && cat cut.mp4', 'mp4'],
  ]) {
    it(`converts ${what}`, async () => {
      shell(`(${command}) > unusual`, folder);
      const shares = await convert(read('unusual'), output);
      assert.ok(shares.at(-1) > 0.5, shares.join());
    });
  }

  it('converts a broadcast that was stopped between two packets, within a frame of its video or its sound', async () => {
    shell('ffmpeg -i film.mp4 -c:v mpeg2video -c:a ac3 broadcast.ts', folder);
    for (const stream of ['v', 'a']) {
      const command = `ffprobe -v error -select_streams ${stream} -show_entries packet=pos -of csv=p=0 broadcast.ts`;
      const lastStart = Number(shell(command, folder).match(/\d+/g).at(-2));
      await convert(read('broadcast.ts').subarray(0, lastStart + 188), 'mp4');
    }
  });

  it('refuses an unfinished download of MPEG-TS whose rest is zeros', async () => {
    await assert.rejects(
      convert(Buffer.concat([read('film.ts').subarray(0, 30_001), Buffer.alloc(100_000)]), 'mp4'),
      DAMAGED,
    );
  });

  it('refuses an MP4 that is cut exactly between two frames', async () => {
    const positions = shell('ffprobe -v error -show_entries packet=pos -of csv=p=0 fast.mp4', folder).match(/\d+/g);
    await assert.rejects(convert(read('fast.mp4').subarray(0, Number(positions[100])), 'mp4'), DAMAGED);
  });

  it('makes a video of 8 bits from one of 10 bits', async () => {
    shell('ffmpeg -i film.mp4 -t 1 -c:v ffv1 -pix_fmt yuv422p10le deep.mkv', folder);
    await convert(read('deep.mkv'), 'mp4');
    assert.equal(shell('ffprobe -v error -show_entries stream=pix_fmt -of csv=p=0 out', folder).trim(), 'yuv420p');
  });

  it('names a codec that it cannot decode as the cause', async () => {
    const bytes = Buffer.from(read('film.avi').toString('latin1').replaceAll('FMP4', 'ZZZZ'), 'latin1');
    await assert.rejects(convert(bytes, 'mp4'), { details: { reason: 'The codec of this file is not supported.' } });
  });

  it('does not blame the file for a result that it cannot write', async (test) => {
    test.mock.method(console, 'error', () => {});
    await assert.rejects(convert(read('song.wav'), 'mp3', join(folder, 'missing/out')), { code: 'ABORTED' });
  });

  it('names a missing ffmpeg as the cause', async (test) => {
    test.mock.method(console, 'error', () => {});
    const { PATH } = process.env;
    process.env.PATH = folder;
    const error = await convert(read('song.wav'), 'mp3').catch(explain);
    process.env.PATH = PATH;
    assert.deepEqual(error.details, { reason: 'The converter cannot be started. Try again later.' });
  });
});
