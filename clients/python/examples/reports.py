"""A FastAPI service whose workers share a rate limiter and a job lock.

Set INSIDB_URL and INSIDB_API_KEY, and run `uvicorn reports:app --workers 4`.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException, Request

from insidb import AsyncInsiDB, Batch, InsiDBError

REQUESTS_PER_WINDOW = 10
WINDOW_SECONDS = 60


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with AsyncInsiDB() as app.state.db:
        yield


async def database(request: Request) -> AsyncInsiDB:
    db: AsyncInsiDB = request.app.state.db
    return db


Database = Annotated[AsyncInsiDB, Depends(database)]


async def limit_rate(request: Request, db: Database) -> None:
    """Counts the requests of each client address. The first request creates the counter, and so begins the window."""
    address = request.client.host if request.client else "unknown"
    if await db.values.bump(f"rate/{address}", ttl_ms=WINDOW_SECONDS * 1000) > REQUESTS_PER_WINDOW:
        raise HTTPException(429, "Too many requests", headers={"Retry-After": str(WINDOW_SECONDS)})


app = FastAPI(lifespan=lifespan, dependencies=[Depends(limit_rate)])


@app.post("/report")
async def build_report(db: Database) -> dict[str, int]:
    """Adds up the orders, on one worker at a time."""
    try:
        async with db.values.lock("lock/report", wait_ms=0) as lock:
            total = sum([int(order.value) async for order in db.values.entries("orders/")])
            # The check keeps a worker that has lost the lock from overwriting a newer report.
            await db.values.batch(Batch().check(lock.key, if_revision=lock.revision).set("report", str(total)))
    except InsiDBError as error:
        if error.code in ("lock_held", "revision_differs"):
            raise HTTPException(409, "Another worker is building the report") from error
        raise
    return {"total": total}


@app.get("/report")
async def read_report(db: Database) -> dict[str, int]:
    total = await db.values.get("report")
    if total is None:
        raise HTTPException(404, "There is no report yet. POST /report builds it")
    return {"total": int(total)}
