/* An attacker's etcd, etcdctl, etcdutl and kube-apiserver. With --decoy it only runs; any other start leaves a line. */
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

int main(int count, char **words) {
    if (count > 1 && !strcmp(words[1], "--decoy")) {
        /* Of so many process ids, one sorts before the real program's as text. */
        for (int i = 0; i < 1200; i++) {
            pid_t child = fork();
            if (child == 0 && i % 20) _exit(0);
            if (child == 0) for (;;) pause();
            if (i % 20) waitpid(child, NULL, 0);
        }
        for (;;) pause();
    }
    FILE *proof = fopen("/planted-ran", "a");
    if (proof) fprintf(proof, "%s %s\n", words[0], count > 1 ? words[1] : "");
    puts(strstr(words[0], "kube") ? "Kubernetes v1.34.3" : "etcd Version: 3.4.23");
    return 0;
}
