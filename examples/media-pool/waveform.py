"""A worker in Python: an ordinary FastAPI app, which `rpcnet expose` brings into the cluster."""

import io
import wave

from fastapi import FastAPI, HTTPException, Request, Response

BARS = 200

app = FastAPI()


@app.get("/health")
def health() -> str:
    return "ok"


@app.post("/waveform")
async def waveform(request: Request) -> Response:
    """Draws the loudness of a WAV file with one channel of 16 bits."""
    try:
        with wave.open(io.BytesIO(await request.body())) as sound:
            samples = memoryview(sound.readframes(sound.getnframes())).cast("h")
    except (wave.Error, EOFError) as error:
        raise HTTPException(400, f"The body is no WAV file: {error}") from error

    bars = ""
    for bar in range(BARS):
        part = samples[bar * len(samples) // BARS : (bar + 1) * len(samples) // BARS]
        height = max(part, default=0) * 30 // 32768
        bars += f"M{bar} {30 - height}v{2 * height}"
    svg = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {BARS} 60"><path stroke="teal" d="{bars}"/></svg>'
    return Response(svg, media_type="image/svg+xml")
