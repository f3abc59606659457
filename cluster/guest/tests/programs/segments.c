// Counts its starts in a segment of System V shared memory.
#include <assert.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <sys/shm.h>
#include <unistd.h>

struct shared {
    int starts, segment, creator;
};

int main(void) {
    int segment = shmget(7, sizeof(struct shared), IPC_CREAT | 0600);
    struct shmid_ds status;
    assert(shmctl(segment, IPC_STAT, &status) == 0 && status.shm_nattch == 0);
    struct shared *shared = shmat(segment, 0, 0);
    if (shared->starts == 0) *shared = (struct shared){0, segment, getpid()};
    else assert(kill(status.shm_cpid, 0) < 0 && errno == ESRCH);
    assert(shared->segment == segment && shared->creator == status.shm_cpid);
    printf("%d\n", shared->starts++);
}
